import 'dart:convert';
import 'dart:typed_data';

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

  /// The bytes of the value in any of its forms, or null if the record [isNull].
  ///
  /// Use them for a binary format, because some of its values happen to be UTF-8 or JSON, and then [value] is decoded.
  Uint8List? get bytes {
    final text = _op.containsKey('data') ? rawField(frame, 'data') : _op['text'] as String?;
    return text == null ? _bytes(_op) : utf8.encode(text);
  }

  /// The record is a tombstone, or [isLeft].
  bool get isNull => _op['null'] == true;

  /// The record exists, but does not match the filter any more.
  bool get isLeft => _op['left'] == true;

  /// Each value is a `String`, or a `Uint8List` if it is not UTF-8.
  Map<String, Object?> get headers => {
    if (_op['headers'] case final Op all)
      for (final MapEntry(:key, :value) in all.entries) key: _bytes(value) ?? value,
  };

  static Uint8List? _bytes(Object? json) => switch (json) {
    {'b64': final String text} => base64.decode(text),
    _ => null,
  };

  @override
  String toString() => frame;
}

/// Returns the message of a frame that is parsed already.
Message messageOf(String frame, Op op) => Message._(frame, op);
