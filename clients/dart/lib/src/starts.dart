import 'dart:async';
import 'dart:math';

import 'link.dart';

/// A subscription that would miss a record which is written before a node has set its vector.
abstract interface class Starter {
  /// Whether writes must wait for this subscription.
  bool get delaysWrites;
}

/// Keeps a write (a publish, a request or a hold's value) behind the subscriptions that the app has begun before it.
///
/// The subjects do not matter, because a mapping or a backend may turn the write into a record of any subject.
final class Starts {
  Starts(this._link, this._resend);

  static const _maxWait = Duration(seconds: 3);

  final Link _link; // This link carries the writes.
  final void Function() _resend;
  final _starting = <Starter, int>{};
  var _count = 0;
  var _isPaused = false, _isAwaited = false;

  // On the connection with this turn, the subscriptions up to these numbers have a timer, or have used up their time.
  var _turn = 0, _timed = 0, _expired = 0;

  /// This many subscriptions have begun. A write notes the number when the app makes it.
  int get count => _count;

  /// Nothing waits during a pause, because that has only seconds to send.
  void notePause({required bool isPaused}) {
    _isPaused = isPaused;
    wake();
  }

  void add(Starter starter) => _starting[starter] = ++_count;

  void remove(Starter starter) {
    if (_starting.remove(starter) != null) wake();
  }

  /// Lets the waiting writes try again. A microtask keeps them out of the middle of a subscription's step.
  void wake() {
    if (_isAwaited) scheduleMicrotask(_resend);
    _isAwaited = false;
  }

  /// Returns whether a write that was made after [earlier] subscriptions must not be sent yet. The link must be ready.
  bool mustWait(int earlier) {
    if (_turn != _link.turn) {
      _turn = _link.turn;
      _timed = _expired = 0;
    }
    bool delays(MapEntry<Starter, int> start) =>
        start.value > _expired && start.value <= earlier && start.key.delaysWrites;
    if (_isPaused || !_starting.entries.any(delays)) return false;
    _isAwaited = true;
    if (earlier > _timed) _limitWait(_timed = _count);
    return true;
  }

  void _limitWait(int last) => _link.later(_maxWait, () {
    _expired = max(_expired, last);
    wake();
  });
}
