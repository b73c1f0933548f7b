import 'dart:convert';

import 'cursor.dart';
import 'op.dart';

/// A record of Kafka.
final class Message {
  /// Reads the protocol's `msg`, for example to make a message in a test.
  factory Message.parse(String frame) => messageOf(frame, parseOp(frame));

  Message._(this.frame, this._op)
    : subject = _op['subject'] as String,
      position = parsePosition(_op['pos']),
      timestamp = _op['ts'] as int;

  final Op _op;

  /// The record as the node sent it. Numbers that [value] would round are exact here.
  final String frame;

  /// `/topic/key`, also if you subscribed to a pattern.
  final String subject;
  final Position position;

  /// Kafka's timestamp, in unix milliseconds.
  final int timestamp;

  /// Decoded JSON, a `String` for other text, a `Uint8List` for other bytes, or null.
  Object? get value => _bytes(_op) ?? _op['data'] ?? _op['text'];

  /// The record is a tombstone, or [isLeft].
  bool get isNull => _op['null'] == true;

  /// The record exists, but does not match the filter any more.
  bool get isLeft => _op['left'] == true;

  /// Each value is a `String`, or a `Uint8List` if it is not UTF-8.
  Map<String, Object?> get headers => {
    if (_op['headers'] case final Op all)
      for (final MapEntry(:key, :value) in all.entries) key: _bytes(value) ?? value,
  };

  static Object? _bytes(Object? json) => switch (json) {
    {'b64': final String text} => base64.decode(text),
    _ => null,
  };

  @override
  String toString() => frame;
}

/// Returns the message of a frame that is parsed already.
Message messageOf(String frame, Op op) => Message._(frame, op);
