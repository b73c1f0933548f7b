/// Checks that the app hears of publishes that fail without reaching `refused`.
library;

import 'dart:math';

import 'cluster.dart';
import 'fakes.dart';
import 'virtual_time.dart';

Future<void> lostPublishesAreReportedOnce() => VirtualTime.run(1, (time) async {
  final client = (Cluster(Random(1), (_) {})..isReachable = false).client();
  final heard = <String>[];
  client.errors.where((error) => error.mid != null).listen((error) {
    heard.add('${error.code} ${error.subject} ${error.value}');
    client.publish('/errors', text: error.code).ignore(); // This fails too, and must not call the listener again.
  });
  for (var i = 0; i <= 1000; i++) {
    client.publish('/notes', text: '$i', mid: '$i').ignore();
  }
  await time.pass(10);
  expect(heard, ['queue_full /notes 1000'], 'the errors of a full outbox');
  expect(await client.withdraw('0'), true, 'the withdrawal');
  await client.close();
  await time.pass(10);
  expect([heard.length, heard[1]], [1000, 'closed /notes 1'], 'the errors after a withdrawal and a close');
});
