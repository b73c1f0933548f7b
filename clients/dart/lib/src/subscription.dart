import 'cursor.dart';
import 'exception.dart';
import 'lateness.dart';
import 'link.dart';
import 'links.dart';
import 'message.dart';
import 'op.dart';
import 'subject.dart';

/// What lists and records share: a `sub` that is sent on each connection, and its vector.
abstract base class Subscription implements Rider, FreshnessListener {
  Subscription(this.links, this.subject);

  static const _pause = Duration(seconds: 5);

  final Links links;
  final String subject;

  /// Everything up to here has arrived. Null: the next `sub` starts anew.
  Cursor? at;

  /// Null while detached.
  Link? link;

  int? _id; // of the `sub` that counts
  var _isAccepted = false; // until then, what comes for the subject belongs to an earlier `sub`
  Future<void>? _renewal; // the next `sub` waits for it
  var _callsAtRefusal = 0; // Only a later call of the token function gives a fresh token.
  var _wasRefused = false; // the node did not take the vector
  DateTime? _reportedStale; // The node has reported this time for the current `sub`.

  /// What has arrived may lack the changes after this time. It is null while the subscription is fresh.
  DateTime? get staleSince => earlier(_reportedStale, link?.lateness?.since);

  /// A `sub` has been written on the current connection, and is not refused.
  bool get isAsked => _id != null;

  /// It asks again after any `limit`, also after that of a session, which has no `retry_ms`.
  bool get outlastsLimit => false;

  /// Returns the fields of the next `sub`, except subject and vector.
  Op request();

  /// The node has accepted the `sub`. [gap] says why it does not continue from the vector.
  void onSubbed(Op answer, String? gap);

  void onMessage(Message message);

  /// `live`, `at` or `gap` has moved the vector.
  void onProgress(Op op);

  /// Nothing comes until the next [onSubbed].
  void onBreak() {}

  @override
  void onFreshness() {}

  /// The cluster has refused or ended the subscription, which is detached now.
  void onRefused(TidewireException error);

  /// The client was closed.
  void close();

  void attach({bool withFreshToken = false}) {
    final link = links.take(subject);
    this.link = link;
    final after = withFreshToken ? _callsAtRefusal : null;
    if (withFreshToken && link.isReady) _awaitRenewal(link.renew(after: after));
    link.add(this, tokenAfter: after);
  }

  Future<void> _awaitRenewal(Future<void> renewal) async {
    _renewal = renewal;
    await renewal;
    if (_renewal != renewal) return;
    _renewal = null;
    opened();
  }

  /// Subscribes again on the same connection.
  void subscribeAgain() {
    _unsubscribe();
    opened();
  }

  void _unsubscribe() {
    if (_id != null) link!.ask({'op': 'unsub', 'subject': subject}, (_) {});
    broke(null);
  }

  void detach() {
    final link = this.link;
    if (link == null) return;
    _unsubscribe();
    this.link = null;
    links.leave(link, this);
  }

  @override
  void opened() {
    final link = this.link;
    if (link == null || !link.isReady || _id != null || _renewal != null) return;
    _id = link.ask({'op': 'sub', 'subject': subject, ...request(), if (at != null) 'resume': at}, (answer) {
      if (link == this.link && answer['id'] == _id) answer['op'] == 'subbed' ? _accepted(answer) : _failed(answer);
    });
  }

  void _accepted(Op answer) {
    at = Cursor.fromJson(answer['at']);
    final gap = _wasRefused ? 'refused' : (answer['recovered'] == false ? '${answer['gap']}' : null);
    _isAccepted = true;
    _reportedStale = null;
    _wasRefused = false;
    onSubbed(answer, gap);
  }

  void _failed(Op answer) {
    _id = null;
    // A token that was good has just expired, and the next connection gets a fresh one.
    final isExpired = answer['code'] == 'unauthenticated' && link!.hasToken;
    final isLimit = answer['code'] == 'limit';
    final wait = isExpired ? _pause : retryAfter(answer) ?? (isLimit && outlastsLimit ? _pause : null);
    if (wait != null) {
      _delay(TidewireException.from(answer), wait);
    } else if (answer['code'] == 'bad_request' && at != null) {
      at = null; // the topic was created again with fewer partitions
      _wasRefused = true;
      opened();
    } else {
      _end(TidewireException.from(answer));
    }
    if (isLimit) links.settings.onLimit(subject, isTemporary: wait != null);
  }

  void _end(TidewireException error) {
    _callsAtRefusal = links.settings.login.calls;
    detach();
    onRefused(error);
  }

  void _delay(TidewireException error, Duration wait) {
    links.settings.report(error);
    link!.later(wait, opened);
    onDelayed(error);
  }

  @override
  void broke(int? closeCode) {
    _renewal = null;
    _id = null;
    _isAccepted = false;
    onBreak();
  }

  @override
  void heard(String frame, Op op) {
    if (!_isAccepted) return;
    switch (op['op']) {
      case 'msg' when covers(subject, op['subject'] as String):
        final message = messageOf(frame, op);
        if (at!.has(message.position)) return;
        at = at!.put([message.position]);
        onMessage(message);
      case 'live' || 'at' || 'gap' when op['subject'] == subject:
        at = at!.after(op);
        onProgress(op);
      case 'stale' || 'fresh' when op['subject'] == subject:
        _reportedStale = op['op'] == 'stale' ? ago(op['behind_ms'] as int? ?? 0) : null;
        onFreshness();
      case 'unsubbed' when op['subject'] == subject:
        broke(null);
        if (retryAfter(op) case final wait?) {
          return _delay(TidewireException('unavailable', 'the node cannot serve $subject now'), wait);
        }
        if (op['reason'] == 'state') return opened();
        _end(TidewireException('${op['reason']}', 'the node has ended the subscription to $subject'));
    }
  }
}
