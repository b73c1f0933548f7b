import 'dart:async';
import 'dart:convert';
import 'dart:math';

import 'environment.dart';
import 'exception.dart';
import 'op.dart';
import 'publish.dart';
import 'starts.dart';

/// These are the send times of the first and the last attempt that may have been written, in unix milliseconds by the
/// cluster's clock. If the first is 0, it is unknown, and the last is by the device's clock.
typedef Tried = (int first, int last);

/// An entry is in one of these stages on the current connection.
enum Stage { idle, waiting, storing, sent }

/// Returns the total size of the entries, in bytes.
int sizeOf(Iterable<OutboxEntry> entries) => entries.fold(0, (sum, entry) => sum + entry.size);

/// The name of an entry's item starts with one of these prefixes. If an entry has several items, the later prefix wins.
const outboxPrefixes = ['out-', 'wait-', 'back-'];

/// An outbox entry is one publish, with its attempts and its state. With a [reply] it is a request.
final class OutboxEntry {
  OutboxEntry(this.op, this.expires, {this.reply, this.replyMs = 0, this.after})
    : subject = op['subject'] as String,
      mid = op['mid'] as String,
      _headers = Map.unmodifiable(op['headers'] as Op? ?? {}),
      _bytes = op['b64'] == null ? null : base64.decode(op['b64'] as String),
      size = utf8.encode(jsonEncode(op)).length;

  /// Parses the result of [text] or [refusedText]. Throws a [FormatException] if it is corrupt.
  factory OutboxEntry.parse(String text, {required String prefix}) {
    try {
      final json = parseOp(text);
      final isRefused = prefix == 'back-';
      final entry = OutboxEntry(
        json['op'] as Op,
        json['expires'] as int?,
        reply: json['reply'] as String?,
        replyMs: json['replyMs'] as int? ?? 0,
        after: json['after'] as String?,
      )..isStoredAsSent = prefix == 'wait-';
      entry.tried = switch (json) {
        {'tried': [final int first, final int last]} => (first, last),
        {'tried': null} => null,
        _ => throw const FormatException('not a publish'),
      };
      entry.isInPlace = !isRefused && json['code'] != null;
      if (isRefused || entry.isInPlace) {
        entry.refusal = entry.failure(json['code'] as String, json['message'] as String? ?? 'the publish was refused');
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

  /// It completes with an [Acked], or with the reply to a request. Errors are ignored by default, because an entry from
  /// an earlier process has no caller.
  final done = Completer<Object>()..future.ignore();

  /// The reply to the request will have this subject.
  final String? reply;

  /// The request waits this long for its reply once it has been sent. It is 0 for one that is no longer sent and was
  /// never acknowledged, which gets one check for its reply.
  int replyMs;

  /// The request waits for the earlier one with this message id.
  final String? after;

  /// A request with [after] has been retried this often after `forbidden`.
  var forbiddenRetries = 0;

  /// The reply has been seen. The request may still wait for a listener.
  var isAnswered = false;

  /// The reply may have come since the last watch began, or there was none yet.
  var isUrgent = true;

  /// When the limit of subscriptions first kept this request from being sent, by [uptimeMs].
  int? limitedSince;

  /// If this is set, the request has been sent, and waits for its reply until this time, in unix milliseconds by the
  /// device's clock.
  int? until;

  /// The request is stored as sent, so it no longer blocks later publishes to its subject.
  var isStoredAsSent = false;

  /// A later publish of its subject was sent before the answer, so this one is not retried.
  var isOvertaken = false;

  /// The reply is on its way to a listener.
  var isDelivering = false;

  /// No attempt starts from this time on, in unix milliseconds by the device's clock.
  final int? expires;

  /// Ids sort in the order of the calls.
  late final String id;

  /// If this and [until] are null, the publish has certainly not been written.
  Tried? tried;
  Tried? _triedBefore;

  var stage = Stage.idle;

  /// If this is set, the publish was refused and is never sent again.
  TidewireException? refusal;

  /// The node cannot check this entry's attempts, so a new publish with the same message id must not list them.
  var isUntraceable = false;

  /// The entry is being deleted because the app has called `withdraw`.
  var isWithdrawing = false;

  /// The publish was made while the client was paused.
  var waitsForResume = false;

  /// The publish waits for these subscriptions. One from the store waits for none.
  Wait? wait;

  /// The publish was made through this outbox, and not loaded from the store.
  var isOwn = false;

  /// A listener made the publish while it was told of a lost one, so its own loss is not reported.
  var isFromLossListener = false;

  /// The refusal overwrote the waiting item, because the store had no space for a second one.
  var isInPlace = false;

  /// A user was logged in at some point while the entry waited.
  var hasAuthor = false;

  Tried? get traceable => isUntraceable ? null : tried;
  bool get mayBeWritten => tried != null || until != null;
  bool get isActive => refusal == null && until == null && !isWithdrawing && !done.isCompleted;
  bool get awaitsReply => refusal == null && until != null && !isDelivering;
  bool get isExpired => expires != null && expires! <= clock().millisecondsSinceEpoch;

  String get outName => isStoredAsSent ? 'wait-$id' : 'out-$id';

  /// The entry may be stored as waiting under these names. A failed write may have created one.
  List<String> get outNames => ['out-$id', if (until != null) 'wait-$id'];
  String get backName => isInPlace ? outName : 'back-$id';

  /// The text is padded with spaces, so that attempts and an error code can be recorded without growing it. Otherwise
  /// the outbox of a full store could never be emptied.
  String get text {
    final notes = {'tried': _json(tried), if (expires != null) 'expires': expires};
    final request = {
      'reply': reply,
      'replyMs': replyMs,
      if (until != null) 'until': until,
      if (after != null) 'after': after,
    };
    return jsonEncode({'op': op, ...notes, if (reply != null) ...request}) + ' ' * (80 - jsonEncode(notes).length);
  }

  String get refusedText => jsonEncode({
    'op': op,
    'tried': _json(traceable),
    'code': refusal!.code,
    if (!isInPlace) 'message': refusal!.message,
  });

  Object? get _value => _bytes ?? op['data'] ?? op['text'];

  RequestState get _state => isStoredAsSent && replyMs != 0 ? RequestState.sent : RequestState.queued;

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

  /// Records an attempt and returns the op to send. [sent] is its time by the cluster's clock.
  Op attempt(int sent) {
    final before = _triedBefore = tried;
    final (first, last) = before ?? (sent, sent);
    if (first != 0) tried = (min(first, sent), max(last, sent));
    return {...op, 'sent': sent, if (before != null) 'tried': _json(before)};
  }

  /// Removes the latest attempt from [tried], because it is known to have written nothing.
  void undoAttempt() => tried = _triedBefore;

  static List<int>? _json(Tried? tried) => tried == null ? null : [tried.$1, tried.$2];
}
