import 'dart:math';

import 'environment.dart';

/// Waits that double from one second to thirty. Each is up to a quarter shorter, so that clients spread out.
final class Backoff {
  var _failures = 0;

  Duration next() {
    final most = min(30000, 1000 << min(_failures++, 5));
    return Duration(milliseconds: most - random.nextInt(most ~/ 4));
  }

  void reset() => _failures = 0;
}
