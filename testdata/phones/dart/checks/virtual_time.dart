import 'dart:async';
import 'dart:math';

import 'package:tidewire/src/environment.dart';

/// Time that passes only in [pass]. Code in a zone of [fork] gets its timers from here.
final class VirtualTime {
  /// Runs [test] with a seeded client and a clock that follows this time.
  static Future<T> run<T>(int seed, Future<T> Function(VirtualTime) test) async {
    final time = VirtualTime();
    final realUptime = uptimeMs;
    uptimeMs = () => time.now;
    random = Random(seed);
    clock = () => DateTime.utc(2030).add(Duration(milliseconds: time.now));
    try {
      return await time.fork().run(() => test(time));
    } finally {
      random = Random();
      clock = DateTime.now;
      uptimeMs = realUptime;
    }
  }

  /// Milliseconds since the start.
  var now = 0;
  final _timers = <_Timer>[]; // The earliest is first. Equal ones are in the order of their creation.

  Zone fork() => Zone.current.fork(
    specification: ZoneSpecification(
      createTimer: (_, _, zone, wait, job) {
        final timer = _Timer(now + max<int>(0, wait.inMilliseconds), zone, job);
        _timers.insert(_timers.lastIndexWhere((other) => other.due <= timer.due) + 1, timer);
        return timer;
      },
    ),
  );

  /// Cancels the timers of a zone, as the end of a process does.
  void kill(Zone zone) => _timers.removeWhere((timer) => timer.zone == zone);

  /// Lets [ms] pass, or less if [until] holds earlier.
  Future<void> pass(int ms, {bool Function()? until}) async {
    final end = now + ms;
    while (true) {
      await Zone.root.run(() => Future<void>(() {})); // All microtasks run before a real timer.
      if (until?.call() ?? false) return;
      _timers.removeWhere((timer) => !timer.isActive);
      if (_timers.isEmpty || _timers.first.due > end) break;
      final timer = _timers.removeAt(0)..cancel();
      now = timer.due;
      timer.zone.run(timer.job);
    }
    now = end;
  }
}

final class _Timer implements Timer {
  _Timer(this.due, this.zone, this.job);

  final int due;
  final Zone zone;
  final void Function() job;

  @override
  var isActive = true;

  @override
  int get tick => 0;

  @override
  void cancel() => isActive = false;
}
