import 'dart:async';
import 'dart:math';

import 'letter.dart';
import 'link.dart';
import 'links.dart';
import 'message.dart';
import 'watch.dart';

/// What [Watches] need of their outbox, and tell it.
abstract interface class Asker {
  /// Returns whether a link speaks for the author of the requests.
  bool isAuthor(Link link);

  /// Replies can be read, so requests may be sent.
  void checked();

  void replied(Letter request, Message reply);

  /// The reply cannot be read, or has not come in time.
  void missed(Letter request, String code, String message);
}

/// Looks for the replies to requests. A reply is state, so it does not matter when or on which node a watch begins.
final class Watches {
  Watches(this._links, this._asker);

  static const _most = 64; // a session has a limit, and the app needs subscriptions too
  static const _turnMs = 5000; // for how long a watch keeps its place while others wait

  final Links _links;
  final Asker _asker;
  final _turns = <Letter, Watch?>{}; // the request that has waited longest is first
  ({Letter request, Watch watch})? _check;
  Timer? _timer;

  /// A watch has been live, and none was refused since.
  var _areReadable = false;

  /// Returns whether a publish may be sent. If not, its reply could be unreadable, and that is being found out.
  bool allow(Letter letter) {
    if (letter.reply == null || _areReadable) return true;
    _check ??= (request: letter, watch: _watch(letter, (_) {}));
    return false;
  }

  /// Ends the watches whose turn is over, and begins those that are due. [awaited] are the requests that need one.
  void review(Set<Letter> awaited) {
    if (_check?.request.isActive == false) _endCheck();
    [..._turns.keys.where((request) => !awaited.contains(request))].forEach(_end);
    for (final request in awaited) {
      _turns.putIfAbsent(request, () => null);
    }
    _takeTurns();
  }

  void close() {
    _endCheck();
    review({});
  }

  void _takeTurns() {
    final now = DateTime.now().millisecondsSinceEpoch;
    var crowd = _turns.length - _most;
    for (final request in [..._turns.keys]) {
      final watch = _turns[request];
      if (watch == null) continue;
      // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
      final isStale = watch.begun < request.until! && request.until! <= now;
      if (!isStale && (watch.lived.elapsedMilliseconds < _turnMs || crowd-- <= 0)) continue;
      _end(request);
      _turns[request] = null;
    }
    final room = _most - _turns.values.nonNulls.length;
    for (final request in [..._turns.keys.where((request) => _turns[request] == null).take(room)]) {
      _turns[request] = _watch(request, (reply) => _seen(request, reply));
    }
    _timer?.cancel();
    if (_turns.isEmpty) return;
    // Timers stand still while the device sleeps, so none is trusted for long.
    final waitMs = _turns.keys.map((request) => request.until! - now).where((ms) => ms > 0).fold(_turnMs, min);
    _timer = Timer(Duration(milliseconds: waitMs), _takeTurns);
  }

  void _seen(Letter request, Message? reply) {
    if (reply != null) return _asker.replied(request, reply);
    if (_turns[request]!.begun < request.until!) return;
    _asker.missed(request, 'expired', 'no reply has come at ${request.reply} in its time');
  }

  Watch _watch(Letter request, void Function(Message?) onSeen) => Watch(
    _links,
    request.reply!,
    isAuthor: _asker.isAuthor,
    onSeen: (reply) {
      final wasChecking = _check != null;
      _areReadable = true;
      _endCheck();
      onSeen(reply);
      if (wasChecking) _asker.checked();
    },
    onDenied: (error) {
      _areReadable = false;
      if (_check?.request == request) _endCheck();
      _asker.missed(request, error.code, 'cannot read the reply at ${request.reply}: ${error.message}');
    },
  );

  void _end(Letter request) => _turns.remove(request)?.close();

  void _endCheck() {
    _check?.watch.close();
    _check = null;
  }
}
