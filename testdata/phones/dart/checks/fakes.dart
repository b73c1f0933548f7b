import 'dart:async';
import 'dart:convert';

import 'package:tidewire/tidewire.dart';

void expect(Object? got, Object? want, String what) {
  if ('$got' != '$want') throw StateError('$what: $got is not $want');
}

/// Waits for a condition. The limit is against hangs, and counts turns, because the machine may stand still.
Future<void> until(bool Function() condition) async {
  for (var turn = 0; !condition(); turn++) {
    if (turn > 60000) throw StateError('it never happened');
    await Future<void>.delayed(const Duration(milliseconds: 1));
  }
}

String tokenOf(String name) => 'head.${base64Url.encode(utf8.encode('{"sub":"$name"}'))}.signature';

base class MemoryStore implements Store {
  final texts = <String, String>{};

  /// No entry may be added or grow.
  var isFull = false;

  @override
  Future<List<String>> names() async => [...texts.keys];

  @override
  Future<String?> read(String name) async => texts[name];

  @override
  Future<void> write(String name, String text) async {
    if (isFull && text.length > (texts[name]?.length ?? 0)) throw Exception('the store is full');
    texts[name] = text;
  }

  @override
  Future<void> delete(String name) async => texts.remove(name);
}

/// A node at which each list has the same values, and each publish is forbidden.
final class FakeNode implements Transport {
  FakeNode(this.values);

  /// The fields of each record that have its value.
  final List<Map<String, Object?>> values;

  /// The next connection fails with it.
  TidewireException? refusal;

  /// The subject that nobody may read.
  String? secret;

  /// Sends an op on the newest connection.
  late void Function(Map<String, Object?>) say;

  Tidewire client(Store? store) => Tidewire(['ws://127.0.0.1/ws'], store: store, transport: this);

  @override
  Future<TextSocket> connect(Uri url, String protocol) async {
    final error = refusal;
    refusal = null;
    return error == null ? _Socket(this) : throw error;
  }

  @override
  Future<HttpAnswer> get(Uri url, Map<String, String> headers) => throw UnsupportedError('no list has pages');
}

final class _Socket implements TextSocket {
  _Socket(this._node) {
    _node.say = _ops.add;
    _ops.add({'op': 'welcome', 'version': 1, 'heartbeat_ms': 300000, 'max_frame_bytes': 1 << 20, 'now': 1000});
  }

  final FakeNode _node;
  final _ops = StreamController<Map<String, Object?>>();

  @override
  Stream<String> get frames => _ops.stream.map(jsonEncode);

  @override
  int? get closeCode => null;

  @override
  void send(String frame) {
    final {'op': op, 'id': id, 'subject': subject as String} = jsonDecode(frame) as Map<String, Object?>;
    if (op == 'unsub') return;
    if (op == 'pub' || subject == _node.secret) return _ops.add({'op': 'error', 'id': id, 'code': 'forbidden'});
    _ops.add({'op': 'subbed', 'id': id, 'at': <Object>[], 'state': true, 'filter': true});
    for (final (i, value) in _node.values.indexed) {
      _ops.add({
        'op': 'msg',
        'subject': subject.replaceFirst('*', '$i'),
        'pos': [0, 1, i + 1],
        'ts': 1,
        ...value,
      });
    }
    _ops.add({'op': 'live', 'subject': subject});
  }

  @override
  void close() => _ops.close();
}
