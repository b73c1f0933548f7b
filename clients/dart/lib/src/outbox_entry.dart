import 'dart:async';
import 'dart:convert';
import 'dart:math';

import 'exception.dart';
import 'op.dart';
import 'publish.dart';

/// The times of the first and the last attempt that may have been written, in unix milliseconds by the cluster's clock.
/// A first of 0 is unknown, and then the last is by the device's clock.
typedef Tried = (int first, int last);

/// How far a publish is on the current connection.
enum Stage { idle, waiting, storing, sent }

/// Returns the bytes that publishes have together.
int sizeOf(Iterable<OutboxEntry> entries) => entries.fold(0, (sum, entry) => sum + entry.size);

/// How the names of a publish's entries begin. If there are several, the last one counts.
const outboxPrefixes = ['out-', 'wait-', 'back-'];

/// A publish in the outbox. With a [reply] it is a request.
final class OutboxEntry {
  OutboxEntry(this.op, this.expires, {this.reply, this.replyMs = 0})
    : subject = op['subject'] as String,
      mid = op['mid'] as String,
      _headers = Map.unmodifiable(op['headers'] as Op? ?? {}),
      _bytes = op['b64'] == null ? null : base64.decode(op['b64'] as String),
      size = utf8.encode(jsonEncode(op)).length;

  /// Reads what [text] or [refusedText] has returned for an entry. Throws a [FormatException] if it is broken.
  factory OutboxEntry.parse(String text, {required String prefix}) {
    try {
      final json = parseOp(text);
      final isRefused = prefix == 'back-';
      final entry = OutboxEntry(
        json['op'] as Op,
        json['expires'] as int?,
        reply: json['reply'] as String?,
        replyMs: json['replyMs'] as int? ?? 0,
      )..isStoredAsSent = prefix == 'wait-';
      entry.tried = switch (json) {
        {'tried': [final int first, final int last]} => (first, last),
        {'tried': null} => null,
        _ => throw const FormatException('not a publish'),
      };
      entry.isInPlace = !isRefused && json['code'] != null;
      if (isRefused || entry.isInPlace) {
        entry.refusal = entry.failure(
          json['code'] as String,
          json['message'] as String? ?? 'the publish was refused',
        );
      } else if (entry.isStoredAsSent) {
        if (entry.reply == null) throw const FormatException('not a request');
        entry.until = json['until'] as int;
      }
      return entry;
    } on TypeError {
      throw const FormatException('not a publish');
    }
  }

  final Op op;
  final String subject;
  final String mid;
  final int size;
  final Map<String, String> _headers;
  final List<int>? _bytes;

  /// Gets an [Acked], or the reply to a request. Nobody waits for that of an earlier process.
  final done = Completer<Object>()..future.ignore();

  /// The subject of the reply.
  final String? reply;

  /// For how long the request waits for its reply, once it is sent.
  final int replyMs;

  /// The request is sent, and waits for its reply until then: unix milliseconds by the device's clock.
  int? until;

  /// The store has it as sent, so it no longer holds up its subject.
  var isStoredAsSent = false;

  /// Its reply is on the way to a listener.
  var isDelivering = false;

  /// From then on no attempt starts: unix milliseconds by the device's clock.
  final int? expires;

  /// Ids sort in the order of the calls.
  late final String id;

  /// Null: a publish that is not sent as a request is surely not written.
  Tried? tried;
  Tried? _triedBefore;

  var stage = Stage.idle;

  /// Why it is not sent any more.
  TidewireException? refusal;

  /// The node cannot find out about its attempts, so a new publish with its mid must not name them.
  var isUntraceable = false;

  /// It is being deleted for `withdraw`.
  var isWithdrawing = false;

  /// It was published after `pause`.
  var waitsForResume = false;

  /// It was published through this outbox, not found in the store.
  var isOwn = false;

  /// Its refusal is in the entry in which it waited, because the store had no room for a second one.
  var isInPlace = false;

  /// A user was logged in while it waited.
  var hasAuthor = false;

  Tried? get traceable => isUntraceable ? null : tried;
  bool get mayBeWritten => tried != null || until != null;
  bool get isActive => refusal == null && until == null && !isWithdrawing && !done.isCompleted;
  bool get awaitsReply => refusal == null && until != null && !isDelivering;
  bool get isExpired => expires != null && expires! <= DateTime.now().millisecondsSinceEpoch;

  String get outName => isStoredAsSent ? 'wait-$id' : 'out-$id';

  /// The entries in which it may be waiting. A write that has failed may have taken effect.
  List<String> get outNames => ['out-$id', if (until != null) 'wait-$id'];
  String get backName => isInPlace ? outName : 'back-$id';

  /// Spaces keep room for the times of attempts and the code of a refusal, or a full store could never be emptied.
  String get text {
    final notes = {'tried': _json(tried), if (expires != null) 'expires': expires};
    final request = {'reply': reply, 'replyMs': replyMs, if (until != null) 'until': until};
    return jsonEncode({'op': op, ...notes, if (reply != null) ...request}) + ' ' * (80 - jsonEncode(notes).length);
  }

  String get refusedText => jsonEncode({
    'op': op,
    'tried': _json(traceable),
    'code': refusal!.code,
    if (!isInPlace) 'message': refusal!.message,
  });

  Object? get _value => _bytes ?? op['data'] ?? op['text'];

  RequestState get _state => isStoredAsSent ? RequestState.sent : RequestState.queued;

  Pending get pending => Pending(mid: mid, subject: subject, value: _value, state: reply == null ? null : _state);

  Refused get refused => Refused(
    mid: mid,
    subject: subject,
    value: _value,
    headers: _headers,
    code: refusal!.code,
    message: refusal!.message,
  );

  TidewireException failure(String code, String message) =>
      TidewireException(code, message, mid: mid, subject: subject, value: _value);

  /// Notes an attempt and returns its op; null if the node could not tell it from a new publish.
  ///
  /// [skew] is null for a node of a release that does not search Kafka for earlier attempts. It remembers ids only for a
  /// short time.
  Op? attempt(int now, int? skew) {
    final before = _triedBefore = tried;
    if (skew == null) {
      final (first, last) = tried ??= (0, now);
      return first == 0 && (now - last).abs() < 60000 ? op : null;
    }
    final sent = now + skew;
    final (first, last) = before ?? (sent, sent);
    if (first != 0) tried = (min(first, sent), max(last, sent));
    return {...op, 'sent': sent, if (before != null) 'tried': _json(before)};
  }

  /// The latest attempt has written nothing.
  void undoAttempt() => tried = _triedBefore;

  static List<int>? _json(Tried? tried) => tried == null ? null : [tried.$1, tried.$2];
}
