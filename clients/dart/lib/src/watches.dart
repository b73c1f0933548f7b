import 'dart:async';
import 'dart:math';

import 'environment.dart';
import 'link.dart';
import 'links.dart';
import 'message.dart';
import 'new_replies.dart';
import 'outbox_entry.dart';
import 'watch.dart';
import 'watch_limit.dart';

/// [Watches] calls these methods of the outbox.
abstract interface class ReplyHandler {
  /// Returns whether a connection is authenticated as the author of the requests.
  bool isAuthor(Link link);

  /// The permission check has passed, so requests may be sent.
  void checked();

  /// The permission check was refused with `limit`, and is tried again.
  void checkLimited();

  void replied(OutboxEntry request, Message reply);

  /// The reply cannot be read, or has not come in time.
  void missed(OutboxEntry request, String code, String message);
}

/// Subscribes to the subjects at which replies will appear. A reply is the current state of its key, so a subscription
/// (a watch) finds it no matter when or on which node it begins.
///
/// If more requests wait than there may be watches, they take turns, and an urgent one goes first. One more
/// subscription, to all new replies of the user, then tells which are urgent.
final class Watches {
  Watches(this._links, this._handler);

  static const _few = 8;
  static const _rotateMs = 5000; // A live watch gives way to waiting requests after this time.

  final Links _links;
  final ReplyHandler _handler;
  final _limit = WatchLimit();
  final _slots = <OutboxEntry, Watch?>{}; // The request that has waited longest comes first.
  ({OutboxEntry request, Watch watch})? _check;
  NewReplies? _newReplies;
  Timer? _timer;

  /// This user may read replies: a watch has become live, and none has been refused since.
  var _areReadable = false;

  /// Returns whether a publish may be sent now. A request must wait until a check has shown that the user may read
  /// replies, and this call starts that check.
  bool allow(OutboxEntry entry) {
    if (entry.reply == null || _areReadable) return true;
    _check ??= (request: entry, watch: _watch(entry, (_) {}));
    return false;
  }

  /// Rotates the limited number of watches among the requests that wait for a reply. [awaited] lists these requests.
  void update(Set<OutboxEntry> awaited) {
    if (_check?.request.isActive == false) _endCheck();
    [..._slots.keys.where((request) => !awaited.contains(request))].forEach(_end);
    for (final request in awaited) {
      if (!_slots.containsKey(request)) _requeue(request..isUrgent = true);
    }
    _rotate();
  }

  /// Frees subscriptions, because the cluster has refused one to [subject] with `limit`.
  void noteLimit(String subject, {required bool isTemporary}) {
    final active = [..._slots.keys.where((request) => _slots[request] != null)];
    // A final refusal may be about a list that is too long, which no free subscription helps.
    if (!isTemporary && active.length <= _few) return;
    final isExhausted = _limit.reduce(active.length + (_newReplies == null ? 0 : 1));
    final byWorth = {...active.where((request) => _slots[request]!.isLive), ...active};
    for (final request in byWorth.skip(_limit.size)) {
      if (!_slots[request]!.isLive) request.isUrgent = true;
      _requeue(request);
    }
    if (isExhausted && active.any((request) => request.reply == subject)) {
      final now = clock().millisecondsSinceEpoch;
      for (final request in [..._slots.keys.where((request) => request.until! <= now)]) {
        _handler.missed(request, 'limit', noSubscription(request));
      }
    }
    if (_check?.request.reply == subject) _handler.checkLimited();
    _rotate();
  }

  static String noSubscription(OutboxEntry request) =>
      'cannot read the reply at ${request.reply} in its time: the limit of subscriptions is reached';

  void close() {
    _endCheck();
    update({});
  }

  void _rotate() {
    final now = clock().millisecondsSinceEpoch;
    for (final request in [..._slots.keys.where((request) => request.until! <= now)]) {
      // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
      final watch = _slots[request];
      if (watch != null && watch.begun >= request.until!) continue;
      request.isUrgent = true;
      if (watch != null) _requeue(request);
    }
    final waiting = [..._slots.keys.where((request) => _slots[request] == null)];
    final urgent = [...waiting.where((request) => request.isUrgent)];
    var room = _limit.size - (_slots.length - waiting.length);
    // A new request must not wait until all old ones have had their turn.
    final next = [...waiting.length > room ? urgent.reversed : urgent, ...waiting.where((other) => !other.isUrgent)];
    for (final request in [..._slots.keys]) {
      final firstLive = _slots[request]?.firstLive;
      if (firstLive == null) continue;
      if (room >= (uptimeMs() - firstLive < _rotateMs ? urgent : waiting).length) continue;
      _requeue(request);
      room++;
    }
    for (final request in next.take(room)) {
      request.isUrgent = false;
      _slots[request] = _watch(request, (reply) => _seen(request, reply));
    }
    _updateNewReplies();
    _timer?.cancel();
    if (_slots.isEmpty) return;
    // Timers do not run while the device sleeps, so the wait is capped.
    final waitMs = _slots.keys.map((request) => request.until! - now).where((ms) => ms > 0).fold(_rotateMs, min);
    _timer = Timer(Duration(milliseconds: waitMs), _rotate);
  }

  void _requeue(OutboxEntry request) {
    _end(request);
    _slots[request] = null;
  }

  void _updateNewReplies() {
    // The subscription needs a connection of its own, so it is not closed as soon as all requests fit again.
    // It must not take the last place from the watches.
    if (_slots.length <= _limit.size ~/ 2 || _limit.size == 1) {
      _newReplies?.close();
      _newReplies = null;
    } else if (_slots.length > _limit.size) {
      _newReplies ??= NewReplies(_links, _slots.keys.last, _markUrgent);
    }
  }

  /// Marks the requests with this reply subject, or all of them.
  void _markUrgent(String? reply) {
    for (final request in [..._slots.keys.where((request) => reply == null || request.reply == reply)]) {
      request.isUrgent = true;
      if (_slots[request] == null) _requeue(request);
    }
    _rotate();
  }

  void _seen(OutboxEntry request, Message? reply) {
    if (reply != null) return _handler.replied(request, reply);
    if (_slots[request]!.begun >= request.until!) {
      _handler.missed(request, 'expired', 'no reply has come at ${request.reply} in its time, or it is unreadable');
    } else if (_slots.length > _limit.size) {
      _rotate();
    }
  }

  /// Moves the deadline to just after now, so that the next watch is the last.
  void _stopWaiting(OutboxEntry request) {
    if (request.until case final until?) request.until = min(until, clock().millisecondsSinceEpoch + 1);
    _rotate();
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
    onUnreadable: () => _stopWaiting(request),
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
