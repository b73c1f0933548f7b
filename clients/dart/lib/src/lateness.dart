import 'dart:async';
import 'dart:math';

import 'environment.dart';
import 'op.dart';

/// Returns the time of day that was [ms] ago.
DateTime ago(int ms) => DateTime.fromMillisecondsSinceEpoch(max(1, clock().millisecondsSinceEpoch - max<int>(0, ms)));

/// Returns the earlier of two times, of which each may be missing.
DateTime? earlier(DateTime? a, DateTime? b) => a == null || (b != null && b.isBefore(a)) ? b : a;

/// Tells from the heartbeats of one connection whether its frames are late.
///
/// The node cannot say that itself, because its `stale` would wait in the same backlog, or be lost in the same silent
/// network.
final class Lateness {
  /// It must be made when the connection's first frame arrives.
  Lateness(this._onChange);

  static const _maxDrift = 0.001; // The clocks of a node and a device may run this much apart.
  static const _maxTimeoutMs = 600000;
  static const _quietMs = 1000;
  static const _checkMs = 1000; // A sleep is noticed this soon after its end.

  final void Function() _onChange;
  final _age = Stopwatch()..start();
  var _lastElapsedMs = 0;
  var _baselineMs = 0.0; // This is the offset between the two clocks for a heartbeat without a delay.
  ({int ageMs, DateTime sentAt, int timeoutMs})? _deadline; // A quiet connection has none.
  Timer? _timer;

  /// While the connection is late, this is when the node sent the last heartbeat that has arrived.
  DateTime? since;

  void heartbeat(Op op) {
    final elapsedMs = op['elapsed_ms'], askedMs = op['timeout_ms'];
    if (elapsedMs is! int || askedMs is! int || askedMs <= 0) return _quiet();
    final timeoutMs = min(askedMs, _maxTimeoutMs);
    final offsetMs = _age.elapsedMilliseconds.toDouble() - elapsedMs;
    _baselineMs = min(offsetMs, _baselineMs + max(0, elapsedMs - _lastElapsedMs) * _maxDrift);
    _lastElapsedMs = elapsedMs;
    final delayMs = (offsetMs - _baselineMs).round();
    final sentAt = ago(delayMs);
    final limitMs = since == null ? timeoutMs : timeoutMs ~/ 2;
    _deadline = (ageMs: _age.elapsedMilliseconds + timeoutMs - delayMs, sentAt: sentAt, timeoutMs: timeoutMs);
    _update(delayMs > limitMs ? sentAt : null);
    _watch();
  }

  /// Makes the connection late if its deadline has passed. After a freeze, other work may run before the timer.
  /// The time of day counts too, because the monotonic clock stands still while the device sleeps.
  void check() {
    final due = _deadline;
    if (due == null) return;
    final silentMs = clock().difference(due.sentAt).inMilliseconds;
    if (_age.elapsedMilliseconds >= due.ageMs || silentMs >= due.timeoutMs) _update(due.sentAt);
  }

  void _watch() {
    stop();
    check();
    final due = _deadline;
    if (due != null && since == null) _after(min(due.ageMs - _age.elapsedMilliseconds, _checkMs), _watch);
  }

  void stop() => _timer?.cancel();

  /// This heartbeat has no time and may be part of a backlog, so the connection stays late for a moment.
  void _quiet() {
    if (_deadline != null) _after(_quietMs, () => _update(null));
    _deadline = null;
  }

  void _after(int ms, void Function() then) {
    stop();
    _timer = Timer(Duration(milliseconds: ms), then);
  }

  void _update(DateTime? time) {
    if (time == since) return;
    since = time;
    _onChange();
  }
}
