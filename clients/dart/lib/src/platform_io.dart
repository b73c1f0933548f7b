import 'dart:async';
import 'dart:convert';
import 'dart:io';
import 'dart:isolate';

import 'exception.dart';
import 'replaceable.dart';
import 'transport.dart';

Transport defaultTransport() => IoTransport();

/// Runs [job] in another isolate.
Future<T> inBackground<T>(T Function() job) => Isolate.run(job);

/// The transport of `dart:io`, which is the default except on the web.
final class IoTransport implements Transport {
  /// [client] may have your own CA or proxy. You close it.
  IoTransport([HttpClient? client]) : _client = client ?? _shared;

  static final _shared = HttpClient()..connectionTimeout = const Duration(seconds: 20);
  final HttpClient _client;

  @override
  Future<TextSocket> connect(Uri url, String protocol) async {
    try {
      return _Socket(await WebSocket.connect('$url', protocols: [protocol], customClient: _client));
    } on WebSocketException catch (e) {
      // The text has the status where the SDK knows it. Unlike the field, that compiles with any SDK.
      final status = RegExp(r'HTTP status code: (\d+)').firstMatch('$e')?[1];
      final code = const {'401': 'unauthenticated', '403': 'forbidden', '429': 'limit', '503': 'unavailable'}[status];
      if (code == null) rethrow;
      throw TidewireException(code, '${url.host} refuses the connection with the status $status');
    }
  }

  @override
  Future<HttpAnswer> get(Uri url, Map<String, String> headers) async {
    final request = await _client.getUrl(url);
    // An idle connection would be taken for the next WebSocket, also after the network has changed.
    request.persistentConnection = false;
    headers.forEach(request.headers.set);
    final response = await request.close();
    String? header(String name) => response.headers[name]?.join(', '); // An answer may have several warnings.
    return (status: response.statusCode, body: await utf8.decodeStream(response), header: header);
  }
}

final class _Socket implements TextSocket, Replaceable {
  /// The socket is read to its end, also when nobody takes the frames any more. Otherwise `dart:io` would not see the
  /// node's close frame, and its timer for that would keep the program running for five seconds.
  _Socket(this._socket) {
    final reading = _socket.listen(_frames.add, onError: _frames.addError, onDone: _frames.close);
    _frames
      ..onPause = reading.pause
      ..onResume = reading.resume
      ..onCancel = reading.resume;
  }

  final WebSocket _socket;
  final _frames = StreamController<Object?>();

  @override
  Stream<String> get frames => _frames.stream.cast();

  @override
  int? get closeCode => _socket.closeCode;

  @override
  void send(String frame) {
    if (_socket.readyState == WebSocket.open) _socket.add(frame);
  }

  @override
  void close() => _socket.close(WebSocketStatus.normalClosure).ignore();

  @override
  void closeToReconnect() => _socket.close(Replaceable.closeCode).ignore();
}
