import 'dart:convert';
import 'dart:math';

import 'cursor.dart';
import 'op.dart';

/// When a publish counts as done.
enum Ack {
  /// All in-sync replicas in Kafka have the record.
  kafka,

  /// The Tidewire cluster has committed it as well.
  replicated,
}

/// Where a published record is.
final class Acked {
  const Acked({
    required this.mid,
    required this.partition,
    required this.offset,
    this.position,
    this.isDuplicate = false,
  });

  final String mid;
  final int partition;
  final int offset;

  /// There with [Ack.replicated], except for a very old duplicate.
  final Position? position;

  /// An earlier attempt had written the record.
  final bool isDuplicate;
}

/// How far a request is.
enum RequestState {
  /// It waits for the cluster.
  queued,

  /// It waits for the backend's reply.
  sent,
}

/// A publish or a request that waits for its answer.
final class Pending {
  const Pending({required this.mid, required this.subject, this.value, this.state});

  final String mid;
  final String subject;

  /// Null for a publish.
  final RequestState? state;

  /// Decoded JSON, a `String`, a `Uint8List`, or null for a deletion.
  final Object? value;
}

/// A publish that is not sent any more, and waits for the app to take it.
final class Refused {
  const Refused({
    required this.mid,
    required this.subject,
    required this.code,
    required this.message,
    this.value,
    this.headers = const {},
  });

  final String mid;
  final String subject;

  /// Decoded JSON, a `String`, a `Uint8List`, or null for a deletion.
  final Object? value;
  final Map<String, String> headers;

  /// The code of its exception. Only with `uncertain` may the record have been written.
  final String code;
  final String message;
}

final _random = Random.secure();

/// Returns 128 random bits as hexadecimal digits.
String randomId() => [for (var i = 0; i < 16; i++) _random.nextInt(256).toRadixString(16).padLeft(2, '0')].join();

/// Returns the field of an op that has a value, or none.
Op valueFields(Object? data, String? text, List<int>? bytes) {
  if ([data, text, bytes].nonNulls.length > 1) throw ArgumentError('Pass only one of data, text and bytes');
  return {
    if (data != null) 'data': data,
    if (text != null) 'text': text,
    if (bytes != null) 'b64': base64.encode(bytes),
  };
}

/// Returns a `pub` without its id and times. It shares nothing with the arguments, which the app may change later.
Op pubOp(
  String subject, {
  required Object? data,
  required String? text,
  required List<int>? bytes,
  required Map<String, String>? headers,
  required String? mid,
  required Ack ack,
}) {
  return parseOp(
    jsonEncode({
      'op': 'pub',
      'subject': subject,
      'mid': mid ?? randomId(),
      ...valueFields(data, text, bytes),
      if (headers != null) 'headers': headers,
      if (ack != Ack.kafka) 'ack': ack.name,
    }),
  );
}
