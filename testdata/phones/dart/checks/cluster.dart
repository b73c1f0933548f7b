import 'dart:async';
import 'dart:convert';
import 'dart:math';

import 'package:tidewire/tidewire.dart';

/// Nodes in memory that require a token. A seed chooses how long each frame takes.
final class Cluster implements Transport {
  Cluster(this._random, this._log);

  final Random _random;
  final void Function(String) _log;

  /// The connections that the client has not closed.
  final sockets = <ClusterSocket>{};

  /// The message ids in Kafka.
  final written = <String>{};
  var isReachable = true, forbidsLists = false;

  Tidewire client({Store? store, FutureOr<String?> Function()? token}) =>
      Tidewire(['ws://a.test', 'ws://b.test', 'ws://c.test'], store: store, transport: this, token: token ?? () => 't');

  Future<void> delay() => Future.delayed(Duration(milliseconds: _random.nextInt(40)));

  @override
  Future<TextSocket> connect(Uri url, String protocol) async {
    _log('dial $url');
    await delay();
    if (!isReachable) throw Exception('no network');
    final socket = ClusterSocket._(this)
      .._say({'op': 'welcome', 'version': 1, 'heartbeat_ms': 300000, 'max_frame_bytes': 9999, 'auth': 'required'});
    sockets.add(socket);
    return socket;
  }

  @override
  Future<HttpAnswer> get(Uri url, Map<String, String> headers) => throw UnsupportedError('no list has pages');
}

final class ClusterSocket implements TextSocket {
  ClusterSocket._(this._cluster);

  final Cluster _cluster;
  final _ops = StreamController<Map<String, Object?>>();

  /// The node's frames are lost, as after a change of the network.
  var isDead = false;

  void _say(Map<String, Object?> op) => isDead || _ops.isClosed ? null : _ops.add({...op, 'now': 5000000});

  @override
  Stream<String> get frames => _ops.stream.asyncMap((op) => _cluster.delay().then((_) => jsonEncode(op)));

  @override
  int? get closeCode => null;

  @override
  void send(String frame) {
    _cluster._log(frame);
    switch (jsonDecode(frame)) {
      case {'op': 'auth', 'id': final id}:
        _say({'op': 'authed', 'id': id, 'user': 'anna'});
      case {'op': 'pub', 'id': final id, 'mid': final String mid} when !_ops.isClosed:
        _cluster.written.add(mid);
        _say({'op': 'acked', 'id': id, 'partition': 0, 'offset': 0});
      case {'op': 'sub', 'id': final id} when _cluster.forbidsLists:
        _say({'op': 'error', 'id': id, 'code': 'forbidden'});
      case {'op': 'sub', 'id': final id, 'subject': final subject}:
        _say({'op': 'subbed', 'id': id, 'at': <Object>[], 'state': true});
        _say({'op': 'live', 'subject': subject});
    }
  }

  @override
  void close() {
    _cluster.sockets.remove(this);
    _ops.close();
  }
}
