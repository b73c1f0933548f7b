import 'dart:async';

import 'event.dart';
import 'message.dart';
import 'scrollback.dart';

/// A page of the records that came before the start of a subscription.
final class Earlier {
  const Earlier(this.records, {required this.hasMore, this.limited});

  /// The oldest record comes first.
  final List<Message> records;

  /// Another call may bring more, even if this page is short or empty.
  final bool hasMore;

  /// The node's search had to stop for this reason, such as `index`. It is null if the search was complete.
  final String? limited;
}

/// Scrolls back in a stream that `Tidewire.records` has returned.
extension EarlierRecords on Stream<Event> {
  /// Returns up to [limit] records, 1 to 1,000, that precede all that the latest listener and earlier calls have got.
  ///
  /// It waits for the first listener, and for a connection. It fails with a `TidewireException`, and the next call then
  /// asks for the same page. The subject must be one key, without a filter or conflation. With `resume` it starts at
  /// that cursor.
  Future<Earlier> earlier({int limit = 100}) {
    RangeError.checkValueInInterval(limit, 1, 1000, 'limit');
    return _listeners.earlier(limit);
  }

  /// Whether the key may have records before those that the latest listener and [earlier] have got.
  ///
  /// It is null until a node has said so, in its answer to `last` or with a page.
  bool? get hasEarlier => _listeners.latest?.hasMore;

  /// Why the node's search for `last`, or for the latest page of [earlier], had to stop. It is null without a reason.
  String? get lastLimited => _listeners.latest?.limited;

  Listeners get _listeners =>
      listenersOf[this] ?? (throw StateError('Scroll back in the stream that records returns, not in a derived one'));
}
