import 'dart:async';
import 'dart:js_interop';

import 'replaceable.dart';
import 'transport.dart';

Transport defaultTransport() => _WebTransport();

/// The web has no isolates.
Future<T> inBackground<T>(T Function() job) => Future(job);

final class _WebTransport implements Transport {
  @override
  Future<TextSocket> connect(Uri url, String protocol) async => _Socket(_WebSocket('$url', protocol));

  @override
  Future<HttpAnswer> get(Uri url, Map<String, String> headers) async {
    final response = await _fetch('$url', {'headers': headers}.jsify()).toDart;
    final body = await response.text().toDart;
    return (status: response.status, body: body.toDart, header: (String name) => response.headers.get(name));
  }
}

/// It need not wait for the connection, because the node speaks first.
final class _Socket implements TextSocket, Replaceable {
  _Socket(this._socket) {
    _socket
      ..onmessage = ((_Event e) => _frames.add('${e.data.dartify()}')).toJS
      ..onclose =
          (_Event e) {
            closeCode = e.code;
            if (closeCode == 1006) _frames.addError(Exception('the connection has failed')); // browsers tell no more
            _frames.close();
          }.toJS;
  }

  final _WebSocket _socket;
  final _frames = StreamController<String>();

  @override
  int? closeCode;

  @override
  Stream<String> get frames => _frames.stream;

  @override
  void send(String frame) => _socket.send(frame);

  @override
  void close() => _socket.close();

  @override
  void closeToReconnect() => _socket.close(Replaceable.closeCode);
}

// What package:web would declare.

@JS('fetch')
external JSPromise<_Response> _fetch(String url, JSAny? options);

extension type _Response(JSObject _) implements JSObject {
  external int get status;
  external _Headers get headers;
  external JSPromise<JSString> text();
}

extension type _Headers(JSObject _) implements JSObject {
  external String? get(String name);
}

@JS('WebSocket')
extension type _WebSocket._(JSObject _) implements JSObject {
  external factory _WebSocket(String url, String protocol);
  external set onmessage(JSFunction listener);
  external set onclose(JSFunction listener);
  external void send(String frame);
  external void close([int code]);
}

extension type _Event(JSObject _) implements JSObject {
  external JSAny? get data;
  external int get code;
}
