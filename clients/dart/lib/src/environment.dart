/// The client's sources of time and chance. The seeded model replaces them, because a zone replaces only timers.
library;

import 'dart:math';

/// Returns the time of day.
DateTime Function() clock = DateTime.now;

/// Returns milliseconds by a clock that nobody can set.
int Function() uptimeMs = () => _uptime.elapsedMilliseconds;
final _uptime = Stopwatch()..start();

/// Chooses addresses and waits. Message ids have a secure source of their own.
var random = Random();
