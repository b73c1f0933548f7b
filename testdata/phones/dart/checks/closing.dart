import 'dart:async';
import 'dart:convert';
import 'dart:io';

import 'package:tidewire/tidewire.dart';

import 'fakes.dart';

/// A timer keeps a program running, so each must be cancelled after a close, also if a frame was still on its way.
///
/// Long timers never fire here, so one that nobody cancels makes the check fail however slow the machine is.
Future<void> noTimerOutlastsAClose() async {
  final server = await HttpServer.bind(InternetAddress.loopbackIPv4, 0);
  server.listen(_serve);
  final timers = <Timer>[];
  Timer create(Zone self, ZoneDelegate parent, Zone zone, Duration wait, void Function() then) {
    final timer = parent.createTimer(zone, wait < const Duration(seconds: 2) ? wait : const Duration(days: 1), then);
    timers.add(timer);
    return timer;
  }

  await runZoned(zoneSpecification: ZoneSpecification(createTimer: create), () async {
    final client = Tidewire(['ws://127.0.0.1:${server.port}/ws']);
    await client.list('/k/*').firstWhere((snapshot) => snapshot.isLive);
    await client.close();
  });
  await until(() => !timers.any((timer) => timer.isActive));
  await server.close();
}

/// Plays a node with an empty list. Its answer to `unsub` reaches a client that has closed meanwhile.
Future<void> _serve(HttpRequest request) async {
  final socket = await WebSocketTransformer.upgrade(request, protocolSelector: (offered) => offered.first);
  void say(Map<String, Object?> op) => socket.add(jsonEncode(op));
  say({'op': 'welcome', 'version': 1, 'heartbeat_ms': 300000, 'max_frame_bytes': 1 << 20});
  await for (final frame in socket.cast<String>()) {
    final {'op': op, 'id': id, 'subject': subject} = jsonDecode(frame) as Map<String, Object?>;
    if (op == 'sub') {
      say({'op': 'subbed', 'id': id, 'at': <Object>[], 'state': true});
      say({'op': 'live', 'subject': subject});
    } else {
      say({'op': 'unsubbed', 'id': id, 'subject': subject, 'reason': 'asked'});
    }
  }
}
