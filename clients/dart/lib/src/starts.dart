import 'dart:async';
import 'dart:math';

import 'link.dart';

/// A subscription that would miss a record which is written before a node has set its vector.
abstract interface class Starter {
  /// Whether writes must wait for this subscription.
  bool get delaysWrites;
}

/// A write waits for the subscriptions up to the number `mark`, until the client has been connected for `until` ms.
typedef Wait = ({int mark, int until});

/// Keeps a write (a publish, a request or a hold's value) behind the subscriptions that the app has begun before it.
///
/// The subjects do not matter, because a mapping or a backend may turn the write into a record of any subject. A
/// subscription takes the deadline of the first write after it, so one that never starts delays writes only once.
final class Starts {
  Starts(this._link, this._resend);

  static const _maxWaitMs = 3000;

  final Link _link; // This link carries the writes.
  final void Function() _resend;
  final _starting = <Starter, ({int mark, int? until})>{};
  var _count = 0;
  var _isEnding = false, _isAwaited = false;
  ({int turn, int until})? _timer;

  /// Nothing waits during a pause or a close, because those have only seconds to send.
  void noteEnding({required bool isEnding}) {
    _isEnding = isEnding;
    wake();
  }

  void add(Starter starter) => _starting[starter] = (mark: ++_count, until: null);

  void remove(Starter starter) {
    if (_starting.remove(starter) != null) wake();
  }

  /// Returns the wait of a write that the app makes now. It keeps the deadline of a write that it [replaces].
  Wait newWait([Wait? replaces]) {
    final until = _link.connectedMs + _maxWaitMs;
    _starting.updateAll((_, start) => (mark: start.mark, until: start.until ?? until));
    return (mark: _count, until: replaces?.until ?? until);
  }

  /// Lets the waiting writes try again. A microtask keeps them out of the middle of a subscription's step.
  void wake() {
    if (_isAwaited) scheduleMicrotask(_resend);
    _isAwaited = false;
  }

  /// Returns whether a write must not be sent yet. The link must be ready.
  bool mustWait(Wait? wait) {
    if (wait == null || _isEnding) return false;
    for (final MapEntry(key: starter, value: start) in _starting.entries) {
      final until = min(start.until ?? 0, wait.until);
      if (start.mark > wait.mark || until <= _link.connectedMs || !starter.delaysWrites) continue;
      _wakeBy(until);
      return true;
    }
    return false;
  }

  void _wakeBy(int until) {
    _isAwaited = true;
    if (_timer case final timer? when timer.turn == _link.turn && timer.until <= until) return;
    _timer = (turn: _link.turn, until: until);
    _link.later(Duration(milliseconds: until - _link.connectedMs), () {
      _timer = null;
      wake();
    });
  }
}
