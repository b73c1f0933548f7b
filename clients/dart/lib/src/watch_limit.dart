import 'dart:math';

import 'environment.dart';

/// Says how many replies may be watched at a time. A node does not tell the user's quota of subscriptions, which the
/// app and other devices use too. So the number halves at a refusal, and doubles again while there is none.
final class WatchLimit {
  static const _most = 64, _doublesAfterMs = 30000;
  static const _burstMs = 1000; // Refusals within this time were on their way when the number was halved.

  var _reduced = _most, _refusedAt = 0, _burstUntil = 0;

  int get size => min(_most, _reduced << min(6, (uptimeMs() - _refusedAt) ~/ _doublesAfterMs));

  /// Notes a refusal while requests use so many subscriptions. Returns true if they have none to give up.
  bool reduce(int used) {
    if (used == 0 || uptimeMs() < _burstUntil) return false;
    _reduced = max(1, used ~/ 2);
    _refusedAt = uptimeMs();
    if (used > 1) _burstUntil = _refusedAt + _burstMs;
    return used == 1;
  }
}
