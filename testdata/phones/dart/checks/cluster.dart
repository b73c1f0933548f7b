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

  /// The nodes know `follows`, and refuse some publishes with `rate_limited`, so that others are skipped.
  var hasPipelining = false;

  /// The user may have so many subscriptions on all connections together.
  var quota = 10000;

  /// The message ids of the requests in Kafka.
  final requests = <String>{};
  final _replies = <String>[]; // These are their subjects, in the order of one partition.

  bool hasReply(String mid) => _replies.contains('/replies/anna/$mid');

  void reply(String mid) {
    if (hasReply(mid)) return;
    _replies.add('/replies/anna/$mid');
    for (final socket in sockets) {
      if ([_replies.last, '/replies/anna/*'].any(socket._subjects.contains)) socket._sayReply(_replies.last);
    }
  }

  Tidewire client({Store? store, FutureOr<String?> Function()? token}) => Tidewire(
    ['ws://a.test', 'ws://b.test', 'ws://c.test'],
    store: store,
    storeKey: 'anna',
    transport: this,
    replies: '/replies/anna',
    token: token ?? () => 't',
  );

  Future<void> delay() => Future.delayed(Duration(milliseconds: _random.nextInt(40)));

  @override
  Future<TextSocket> connect(Uri url, String protocol) async {
    _log('dial $url');
    await delay();
    if (!isReachable) throw Exception('no network');
    const limits = {'heartbeat_ms': 300000, 'max_frame_bytes': 9999};
    final socket = ClusterSocket._(this)
      .._say({'op': 'welcome', 'version': 1, ...limits, 'auth': 'required', 'now': 1000, 'pipelining': hasPipelining});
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

  /// The value of the key that this connection holds.
  Object? held;
  final _subjects = <Object?>{};
  final _lastWritten = <Object?, Object?>{}; // This has the id of each subject's last publish that was written.

  void _sayReply(String subject) {
    final position = [0, 1, _cluster._replies.indexOf(subject) + 1];
    _say({'op': 'msg', 'subject': subject, 'pos': position, 'ts': 1, 'text': 'done'});
  }

  void _say(Map<String, Object?> op) => isDead || _ops.isClosed ? null : _ops.add({...op, 'now': 5000000});

  @override
  Stream<String> get frames => _ops.stream.asyncMap((op) => _cluster.delay().then((_) => jsonEncode(op)));

  @override
  int? get closeCode => null;

  @override
  void send(String frame) {
    _cluster._log(frame);
    final op = jsonDecode(frame) as Map<String, Object?>;
    switch (op) {
      case {'op': 'hold', 'id': final id, 'subject': final subject}:
        held = op['text'];
        _say({'op': 'held', 'id': id, 'subject': '$subject/1'});
      case {'op': 'unsub', 'subject': final subject}:
        _subjects.remove(subject);
      case {'op': 'sub', 'id': final id} when _cluster.sockets.expand((s) => s._subjects).length >= _cluster.quota:
        _say({'op': 'error', 'id': id, 'code': 'limit', 'retry_ms': 5000});
      case {'op': 'auth', 'id': final id}:
        _say({'op': 'authed', 'id': id, 'user': 'anna'});
      case {'op': 'pub', 'follows': _} when !_cluster.hasPipelining:
        throw StateError('a node without pipelining has got $frame');
      case {'op': 'pub', 'id': final id, 'follows': final previous} when _lastWritten[op['subject']] != previous:
        _say({'op': 'error', 'id': id, 'code': 'skipped'});
      case {'op': 'pub', 'id': final id} when _cluster.hasPipelining && _cluster._random.nextInt(8) == 0:
        _say({'op': 'error', 'id': id, 'code': 'rate_limited', 'retry_ms': 20});
      case {'op': 'pub', 'id': final id, 'mid': final String mid} when !_ops.isClosed:
        _lastWritten[op['subject']] = id;
        (op['text'] == 'quick' || op['text'] == 'slow' ? _cluster.requests : _cluster.written).add(mid);
        if (op['text'] == 'quick') _cluster.reply(mid);
        _say({'op': 'acked', 'id': id, 'partition': 0, 'offset': 0});
      case {'op': 'sub', 'id': final id} when _cluster.forbidsLists:
        _say({'op': 'error', 'id': id, 'code': 'forbidden'});
      case {'op': 'sub', 'id': final id, 'subject': final String subject}:
        _subjects.add(subject);
        _say({'op': 'subbed', 'id': id, 'at': <Object>[], 'state': true});
        if (_cluster._replies.contains(subject)) _sayReply(subject);
        _say({'op': 'live', 'subject': subject});
    }
  }

  @override
  void close() {
    _cluster.sockets.remove(this);
    _ops.close();
  }
}
