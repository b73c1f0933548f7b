/// What went wrong, with a [code] to branch on.
///
/// The cluster's codes are those of the protocol, such as `forbidden`, `bad_subject` and `too_large`. The client adds:
///
/// | code | means |
/// | --- | --- |
/// | `topic_gone` | the topic was deleted |
/// | `queue_full` | too many publishes wait |
/// | `uncertain` | a publish has failed, but may have been written |
/// | `expired` | a publish was not sent in its time, or was stored without a key and may be outdated |
/// | `aborted` | a publish was withdrawn |
/// | `other_user` | the token names somebody else than the owner of the store, or the author of the publish |
/// | `stored` | the client was closed or its user has changed; the publish stays in the store, and is sent from there |
/// | `closed` | the client was closed |
/// | `storage` | the store has failed |
/// | `connection` | a connection has failed; the client tries again |
final class TidewireException implements Exception {
  const TidewireException(this.code, this.message, {this.mid, this.subject, this.value});

  /// Takes code and message from the node's `error`.
  TidewireException.from(Map<String, Object?> error) : this('${error['code']}', '${error['message']}');

  final String code;
  final String message;

  /// The message id of the publish that has failed, if any.
  final String? mid;

  /// The subject of that publish.
  final String? subject;

  /// Its value: decoded JSON, a `String`, a `Uint8List`, or null for a deletion.
  final Object? value;

  @override
  String toString() => 'TidewireException($code): $message';
}
