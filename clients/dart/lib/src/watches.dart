import 'dart:async';
import 'dart:math';

import 'link.dart';
import 'links.dart';
import 'message.dart';
import 'outbox_entry.dart';
import 'watch.dart';

/// What [Watches] need of their outbox, and tell it.
abstract interface class ReplyHandler {
  /// Returns whether a link speaks for the author of the requests.
  bool isAuthor(Link link);

  /// Replies can be read, so requests may be sent.
  void checked();

  void replied(OutboxEntry request, Message reply);

  /// The reply cannot be read, or has not come in time.
  void missed(OutboxEntry request, String code, String message);
}

/// Looks for the replies to requests. A reply is state, so it does not matter when or on which node a watch begins.
final class Watches {
  Watches(this._links, this._handler);

  static const _maxWatches = 64; // a session has a limit, and the app needs subscriptions too
  static const _rotateMs = 5000; // for how long a watch keeps its place while others wait

  final Links _links;
  final ReplyHandler _handler;
  final _slots = <OutboxEntry, Watch?>{}; // the request that has waited longest is first
  ({OutboxEntry request, Watch watch})? _check;
  Timer? _timer;

  /// A watch has been live, and none was refused since.
  var _areReadable = false;

  /// Returns whether a publish may be sent. If not, its reply could be unreadable, and that is being found out.
  bool allow(OutboxEntry entry) {
    if (entry.reply == null || _areReadable) return true;
    _check ??= (request: entry, watch: _watch(entry, (_) {}));
    return false;
  }

  /// Ends the watches whose turn is over, and begins those that are due. [awaited] are the requests that need one.
  void update(Set<OutboxEntry> awaited) {
    if (_check?.request.isActive == false) _endCheck();
    [..._slots.keys.where((request) => !awaited.contains(request))].forEach(_end);
    for (final request in awaited) {
      _slots.putIfAbsent(request, () => null);
    }
    _rotate();
  }

  void close() {
    _endCheck();
    update({});
  }

  void _rotate() {
    final now = DateTime.now().millisecondsSinceEpoch;
    var excess = _slots.length - _maxWatches;
    for (final request in [..._slots.keys]) {
      final watch = _slots[request];
      if (watch == null) continue;
      // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
      final isStale = watch.begun < request.until! && request.until! <= now;
      if (!isStale && (watch.lived.elapsedMilliseconds < _rotateMs || excess-- <= 0)) continue;
      _end(request);
      _slots[request] = null;
    }
    final room = _maxWatches - _slots.values.nonNulls.length;
    for (final request in [..._slots.keys.where((request) => _slots[request] == null).take(room)]) {
      _slots[request] = _watch(request, (reply) => _seen(request, reply));
    }
    _timer?.cancel();
    if (_slots.isEmpty) return;
    // Timers stand still while the device sleeps, so none is trusted for long.
    final waitMs = _slots.keys.map((request) => request.until! - now).where((ms) => ms > 0).fold(_rotateMs, min);
    _timer = Timer(Duration(milliseconds: waitMs), _rotate);
  }

  void _seen(OutboxEntry request, Message? reply) {
    if (reply != null) return _handler.replied(request, reply);
    if (_slots[request]!.begun < request.until!) return;
    _handler.missed(request, 'expired', 'no reply has come at ${request.reply} in its time');
  }

  Watch _watch(OutboxEntry request, void Function(Message?) onSeen) => Watch(
    _links,
    request.reply!,
    isAuthor: _handler.isAuthor,
    onSeen: (reply) {
      final wasChecking = _check != null;
      _areReadable = true;
      _endCheck();
      onSeen(reply);
      if (wasChecking) _handler.checked();
    },
    onDenied: (error) {
      _areReadable = false;
      if (_check?.request == request) _endCheck();
      _handler.missed(request, error.code, 'cannot read the reply at ${request.reply}: ${error.message}');
    },
  );

  void _end(OutboxEntry request) => _slots.remove(request)?.close();

  void _endCheck() {
    _check?.watch.close();
    _check = null;
  }
}
