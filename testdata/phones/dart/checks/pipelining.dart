/// Checks the send window and the decisions of a pipeline, without a client.
library;

import 'package:tidewire/src/pipeline.dart';
import 'package:tidewire/src/send_window.dart';

import 'fakes.dart';

void theWindowFollowsTheLink() {
  final window = SendWindow()..take(1500);
  window.release(1500, ackedAfterMs: 10);
  expect(window.limit, 2048, 'a window that has kept nothing waiting');

  window.take(1500);
  expect([window.admits(548), window.admits(549)], [true, false], 'the room beside 1,500 bytes');
  window.release(1500, ackedAfterMs: 300);
  expect(window.limit, 3548, 'the window after a quick answer');

  void fill(int size, int? ackedAfterMs) =>
      window
        ..take(size)
        ..admits(1 << 20)
        ..release(size, ackedAfterMs: ackedAfterMs);
  fill(1000, null);
  expect(window.limit, 3548, 'the window after an error');
  fill(1 << 20, 10);
  expect(window.limit, 256 << 10, 'the largest window');
  fill(1000, 301);
  expect(window.limit, 128 << 10, 'the window after a late answer');
  for (var i = 0; i < 10; i++) {
    fill(1000, 301);
  }
  expect(window.limit, 2048, 'the smallest window');
}

void noPublishPassesOneThatWillBeSkipped() {
  final pipeline = Pipeline(isSupported: true);
  var id = 0;
  Attempt send({bool isBehind = true}) => pipeline.begin('/t/1', 10, isBehind: isBehind)..sent(++id);
  send(isBehind: false).answered(isAcked: true);
  final (first, second) = (send(isBehind: false), send());
  final storing = pipeline.begin('/t/1', 10, isBehind: true);
  expect(storing.follows, id, 'the publish that an attempt follows');
  first.answered(isAcked: false);
  expect(storing.isObsolete, true, 'an attempt that was being stored during an error');
  storing.cancel();
  send(isBehind: false).answered(isAcked: true);
  expect(pipeline.admits('/t/1', 10), false, 'a publish behind one from before the error');
  second.answered(isAcked: false);
  send(isBehind: false).answered(isAcked: true);
  expect(pipeline.admits('/t/1', 10), true, 'a publish after the next acked');
  pipeline.begin('/t/2', 2040, isBehind: false);
  expect(pipeline.admits('/t/1', 10), false, 'a publish while another subject fills the window');
}
