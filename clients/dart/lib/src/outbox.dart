import 'dart:async';
import 'dart:math';

import 'cursor.dart';
import 'environment.dart';
import 'error_reports.dart';
import 'exception.dart';
import 'identity.dart';
import 'link.dart';
import 'links.dart';
import 'list_cache.dart';
import 'login.dart';
import 'message.dart';
import 'op.dart';
import 'outbox_entry.dart';
import 'outbox_store.dart';
import 'pipeline.dart';
import 'publish.dart';
import 'reply.dart';
import 'user_store.dart';
import 'watches.dart';

/// A delivery is called when a listener is ready for a reply. Its argument passes the reply to that listener.
typedef Delivery = void Function(void Function(Reply) give);

/// Queues, sends and retries the publishes of one user.
///
/// 1. A publish is stored before it is sent, and so is the time of each attempt. The node needs these times to search
///    Kafka for a duplicate.
/// 2. A publish is sent before the answers to earlier ones of its subject only if these are all in flight, and the
///    [Pipeline] admits it. [_sendWithoutWaiting] is the one exception.
/// 3. A stored publish is never dropped for a missing or bad token.
/// 4. The app learns of a refusal, and the next publish to the subject is sent, only once the refusal is stored.
///    Otherwise a restart could send the refused publish again.
/// 5. A request that may have been written waits for its reply. The next publish to its subject is sent once the
///    request is stored as sent.
/// 6. A request with `after` blocks its subject until the earlier request is answered or has ended.
/// 7. A publish also blocks its subject while it waits for the start of an earlier subscription.
/// 8. A publish that is made while the token seems to be another user's stays in memory until a node has answered.
/// 9. Each failure is also an error of the client, unless the app has caused it or the publish stays in the store.
final class Outbox implements Rider, ReplyHandler {
  Outbox(this._links, ListCache listCache, this._listeners, this._heldBack, this._errors, this._onChange)
    : _userStore = listCache.userStore,
      _outboxStore = OutboxStore(listCache) {
    _userStore.runWithRetry(_load);
    if (_userStore.isLocked) _link.add(this); // Only a node can tell whom an opaque token names.
  }

  // A request that nobody listens for is deleted this long after its deadline.
  static const _abandonAfter = Duration(days: 7);
  static const _pause = Duration(seconds: 5); // A retry waits this long if the failure names no delay.
  // Topics have no common order, so the row that permits a request with `after` may reach the node after the reply to
  // the earlier one.
  static const _forbiddenRetryMs = [50, 200, 800, 3200];
  // While the store is locked, the client checks this often whether its owner is back.
  static const _ownerPause = Duration(seconds: 10);

  final Links _links;
  final UserStore _userStore;
  final OutboxStore _outboxStore;
  final Set<Sink<Delivery>> _listeners; // They receive the replies to requests without a caller.
  final Map<OutboxEntry, Identity> _heldBack; // These entries wait for a node to name their author.
  final ErrorReports _errors;
  final void Function() _onChange;
  late final _watches = Watches(_links, this);
  final _adding = <OutboxEntry>{}; // These entries are not stored yet.
  var _connectionGeneration = 0; // This counter rises whenever a connection ends.
  var _reloads = 0; // So many calls of reload have not had their turn yet.
  var _isStopped = false, _awaitsLogin = false;
  Timer? _expiring;

  /// The client is closed, but still sends what has waited for subscriptions.
  var isClosing = false;

  Link get _link => _links.first;
  Login get _login => _links.settings.login;
  Iterable<OutboxEntry> get _queued => _outboxStore.waiting.where((entry) => !entry.isStoredAsSent);
  bool get _isLastChance => isClosing && !_userStore.exists;
  Set<OutboxEntry> get _all => {..._outboxStore.waiting, ..._adding, ..._heldBack.keys};

  List<Pending> get pending => _userStore.isHidden ? [] : [for (final entry in _outboxStore.waiting) entry.pending];
  List<Refused> get refused => _userStore.isHidden ? [] : [for (final entry in _outboxStore.refused) entry.refused];

  /// No publish waits to be sent, apart from those that wait for the end of a pause. One that waits with `after` counts
  /// too, because the earlier request may be answered at any moment.
  bool get isDrained => _all.every((entry) => entry.isStoredAsSent || entry.waitsForResume);

  /// The client is connected, and a publish waits for the start of a subscription.
  bool get isDelayed =>
      _link.isReady && _all.any((entry) => entry.isActive && entry.tried == null && _links.starts.mustWait(entry.wait));

  /// Returns the entries that are not sent yet, and do not wait for a reply by themselves or behind another one.
  static Iterable<OutboxEntry> _unblocked(Iterable<OutboxEntry> entries) sync* {
    final unanswered = <String>{}, blocked = <String>{};
    for (final entry in entries) {
      if (entry.until == null && unanswered.contains(entry.after)) blocked.add(entry.subject);
      if (!entry.isAnswered) unanswered.add(entry.mid);
      if (!entry.isStoredAsSent && !blocked.contains(entry.subject)) yield entry;
    }
  }

  Future<void> _load() async {
    await _outboxStore.load();
    _changed();
  }

  /// Is called when older entries move into the store, or the client stops using the store. In the latter case only
  /// this client's publishes go on, in memory.
  void reload() {
    _reloads++;
    _userStore.despiteLock((store) async {
      _reloads--;
      _outboxStore.isLoaded = false;
      if (_userStore.exists) return;
      _outboxStore.refused.clear();
      _outboxStore.waiting.retainWhere((entry) => entry.isOwn);
      await Future.forEach([..._outboxStore.waiting.expand((entry) => entry.outNames)], store!.delete);
    });
    _userStore.runWithRetry(_load);
  }

  void add(OutboxEntry entry) {
    if (_isStopped) return lose(entry, 'closed', 'the client is closed');
    if (entry.size > maxEntryBytes) return lose(entry, 'too_large', 'a publish may have at most $maxEntryBytes bytes');
    _dropAbandoned();
    final all = _all;
    if (all.length >= maxEntries || sizeOf(all) + entry.size > maxEntryBytes) {
      return lose(entry, 'queue_full', '${all.length} publishes wait: try later');
    }
    entry.wait = _links.starts.newWait();
    _userStore.awaitsNode ? _heldBack[entry] = _login.current : _adding.add(entry);
    entry.isOwn = true;
    _login.start(); // The token is fetched now, so that the entry gets an author even if no connection is attempted.
    noteAuthor();
    _adding.contains(entry) ? _store(entry) : _advance();
  }

  /// Fails a publish that is neither kept as refused nor stored. An app that does not await it learns of that too.
  void lose(OutboxEntry entry, String code, String message) {
    final error = entry.failure(code, message);
    entry.done.completeError(error);
    if (!entry.isFromLossListener) _errors.reportLoss(error);
  }

  /// Stores the entries that were held back for the user whom a node has named, and fails the others.
  void admitHeldBack() {
    if (_heldBack.isEmpty) return _advance(); // The outbox may have connected only to ask whose keyless data it has.
    bool isForeign(OutboxEntry entry) => _userStore.isLocked || !_heldBack[entry]!.mayBe(_login.current);
    failHeldBack('other_user', 'another user has logged in before the answer', isForeign);
    _adding.addAll(_heldBack.keys);
    _heldBack.keys.forEach(_store);
    _heldBack.clear();
    _changed();
  }

  /// Fails some of the entries that are held back, and returns whether there were any.
  bool failHeldBack(String code, String message, bool Function(OutboxEntry) which) {
    final failed = [..._heldBack.keys.where(which)];
    for (final entry in failed) {
      _heldBack.remove(entry);
      code == 'aborted' ? entry.done.completeError(entry.failure(code, message)) : lose(entry, code, message);
    }
    return failed.isNotEmpty;
  }

  /// Is called when the store was hidden or shown. The lists then have a new [listCache].
  void noteSwitch(ListCache listCache) {
    _outboxStore.listCache = listCache;
    _changed();
  }

  /// Requests that nobody listens for are dropped, so that they cannot fill the outbox.
  void _dropAbandoned() {
    final limit = clock().subtract(_abandonAfter).millisecondsSinceEpoch;
    bool isAbandoned(OutboxEntry entry) => entry.awaitsReply && !_hasReceiver(entry) && entry.until! < limit;
    for (final request in [..._outboxStore.waiting.where(isAbandoned)]) {
      _outboxStore.remove(request);
      if (request.replyMs == 0) lose(request, 'uncertain', 'nobody has listened for the end of the request');
    }
  }

  Future<void> _store(OutboxEntry entry) async {
    try {
      await _userStore.use(() => _outboxStore.add(entry));
    } on TidewireException catch (error) {
      lose(entry, error.code, error.message);
    }
    _adding.remove(entry);
    _changed();
  }

  /// Records that the waiting entries have an author, if a user is logged in.
  void noteAuthor() {
    if (!_login.hasToken || _login.current.isBlank) return;
    for (final entry in _all) {
      entry.hasAuthor = true;
    }
  }

  Future<bool> withdraw(String mid) async {
    if (failHeldBack('aborted', 'the publish was withdrawn', (entry) => entry.mid == mid)) return true;
    return !_isStopped && !_userStore.isHidden && await _userStore.attempt(() => _withdraw(mid)) == true;
  }

  Future<bool> _withdraw(String mid) async {
    await _outboxStore.load();
    final matching = [..._outboxStore.waiting.where((entry) => entry.mid == mid)];
    if (matching.isEmpty || matching.any((entry) => entry.tried != null || !entry.isActive)) return false;
    for (final entry in matching) {
      entry.isWithdrawing = true;
    }
    try {
      for (final entry in matching) {
        await _outboxStore.erase(entry);
        entry.done.completeError(entry.failure('aborted', 'the publish was withdrawn'));
      }
      return true;
    } finally {
      for (final entry in matching) {
        entry.isWithdrawing = false;
      }
      _changed();
    }
  }

  Future<void> dismiss(String mid) async {
    if (_isStopped) throw const TidewireException('closed', 'the client is closed');
    if (_userStore.awaitsNode) throw otherUser;
    await _userStore.use(() => _dismiss(mid)).whenComplete(_changed);
  }

  Future<void> _dismiss(String mid) async {
    await _outboxStore.load();
    for (final entry in [..._outboxStore.waiting.where((entry) => entry.mid == mid && entry.reply != null)]) {
      // A request that the app has just made again with the id of a refused one must survive.
      if (entry.refusal != null || (entry.isOwn && entry.until == null)) continue;
      _outboxStore.remove(entry);
      entry.done.completeError(entry.failure('uncertain', 'the request was dismissed'));
    }
    await _outboxStore.dismiss(mid);
  }

  /// Allows the publishes that were made during a pause to be sent.
  void release() {
    for (final entry in _all) {
      entry.waitsForResume = false;
    }
    _advance();
  }

  /// Writes all entries again if the store was wiped.
  void restore() => _userStore.runWithRetry(_outboxStore.restore);

  /// Checks which entries the store has lost, and writes them again.
  void notePossibleLoss() => _outboxStore.notePossibleLoss();

  /// Stops sending. The caller drops the connection, so no further answer arrives either.
  void stop() {
    _isStopped = true;
    _abandonAttempts();
    _expiring?.cancel();
    _watches.close();
    _links.leave(_link, this);
  }

  /// Deletes and fails the publishes of a user who is not the owner, because they would be sent in the owner's name.
  void removeForeign() => _userStore.despiteLock((store) async {
    for (final entry in [..._outboxStore.waiting.where((entry) => entry.isOwn && !entry.mayBeWritten)]) {
      _outboxStore.waiting.remove(entry);
      var code = otherUser.code;
      try {
        await store!.delete(entry.outName).catchError((Object _) => store.delete(entry.outName));
      } catch (_) {
        _userStore.pendingDeletes.add(entry.outName);
        code = 'uncertain';
      }
      lose(entry, code, otherUser.message);
    }
  });

  /// Fails all calls that still wait, after [stop]. An error has [code] only if its entry is not stored, not refused,
  /// and certainly not written. What a logout has deleted from the store is no loss, so it is not reported.
  Future<void> end(String code, String message, {bool isLogout = false}) async {
    final items = _all.isEmpty ? null : await _userStore.namesDespiteLock();
    for (final entry in _outboxStore.waiting) {
      final isStored = items?.contains(entry.outName) ?? true;
      final lost = entry.refusal ?? entry.failure(entry.mayBeWritten ? 'uncertain' : code, message);
      if (isStored || (isLogout && _userStore.exists)) {
        entry.done.completeError(isStored ? entry.failure('stored', message) : lost);
      } else {
        lose(entry, lost.code, lost.message);
      }
    }
    _outboxStore.waiting.clear();
    _outboxStore.refused.clear();
  }

  void _changed() {
    if (_isStopped) return;
    _advance();
    _onChange();
  }

  void _advance() {
    if (_isStopped) return;
    _expire();
    final needed = {..._outboxStore.waiting.map((entry) => entry.after).nonNulls};
    bool isAwaited(OutboxEntry entry) => _hasReceiver(entry) || (!entry.isAnswered && needed.contains(entry.mid));
    _watches.update({..._outboxStore.waiting.where((entry) => entry.awaitsReply && isAwaited(entry))});
    _link.pipeline.retain({..._queued.map((entry) => entry.subject)});
    final needsNode = _heldBack.isNotEmpty || _userStore.isHidden || _userStore.awaitsMove;
    _queued.isEmpty && !needsNode ? _links.leave(_link, this) : _link.add(this);
  }

  void _expire() {
    _expiring?.cancel();
    failHeldBack('expired', 'the publish could not be sent in its time', (entry) => entry.isExpired);
    final expiring = _outboxStore.waiting
        .followedBy(_heldBack.keys)
        .where((entry) => entry.isActive && entry.expires != null);
    final now = clock().millisecondsSinceEpoch;
    int? wait;
    for (final entry in expiring) {
      if (entry.expires! > now || _heldBack.containsKey(entry)) {
        // Timers do not run while the device sleeps, so the wait is capped.
        wait = min(wait ?? 60000, entry.expires! - now);
      } else if (entry.stage == Stage.idle || entry.stage == Stage.waiting) {
        _refuse(entry, 'expired', 'the publish could not be sent in its time');
      }
    }
    if (wait != null) _expiring = Timer(Duration(milliseconds: wait), _expire);
  }

  @override
  void opened() {
    if (_userStore.isLocked) return _awaitLogin(_ownerPause);
    if (_userStore.exists && _link.hasLost(_userStore.owner)) {
      if (!_awaitsLogin) {
        _userStore.report(const TidewireException('unauthenticated', 'publishes wait for their author to log in'));
      }
      return _awaitLogin(_pause);
    }
    if (_reloads > 0 || !_outboxStore.isLoaded) return; // Older entries may be about to be loaded.
    _expire();
    final seen = <String>{}, blocked = <String>{};
    for (final entry in _unblocked(_outboxStore.waiting)) {
      final isBehind = !seen.add(entry.subject);
      // Only the first unsent entry of a subject is considered, so that attempts are stored and sent in order.
      if (entry.stage == Stage.sent || !blocked.add(entry.subject)) continue;
      if (entry.stage != Stage.idle || !entry.isActive || entry.waitsForResume) continue;
      if (isBehind && (_isLastChance || !_link.pipeline.admits(entry.subject, entry.size))) continue;
      _send(entry, isBehind: isBehind);
    }
  }

  void _awaitLogin(Duration wait) {
    if (_awaitsLogin) return;
    _awaitsLogin = true;
    _link.later(wait, () async {
      await _link.renew();
      _awaitsLogin = false;
      _advance();
    });
  }

  Future<void> _send(OutboxEntry entry, {required bool isBehind}) async {
    if (entry.hasAuthor && _link.hasLost(_login.current)) {
      return _refuse(entry, 'unauthenticated', 'its author is not logged in any more');
    }
    if (entry.isOvertaken) {
      return _refuse(entry, 'unavailable', 'a later publish was sent, so a retry could change their order');
    }
    final pipeline = _link.pipeline;
    final most = _link.maxFrameBytes - envelope - pipeline.envelope;
    if (entry.size > most) return _refuse(entry, 'too_large', 'a publish may have $most bytes');
    if (!_watches.allow(entry) || _links.starts.mustWait(entry.wait)) return;
    final generation = _connectionGeneration;
    final skew = _link.skew;
    if (skew == null) return _refuse(entry, 'unavailable', 'the node is too old to recognise a retry: upgrade it');
    final op = entry.attempt(clock().millisecondsSinceEpoch + skew);
    if (entry.expires case final expires? when pipeline.isSupported) op['expires'] = expires + skew;
    final attempt = pipeline.begin(entry.subject, entry.size, isBehind: isBehind);
    entry.stage = Stage.storing;
    final isSaved = await _userStore
        .use(() => entry.done.isCompleted ? Future<void>.value() : _outboxStore.save(entry))
        .then((_) => true, onError: (Object _) => false);
    if (generation != _connectionGeneration || entry.done.isCompleted) return attempt.cancel();
    if (!isSaved || entry.isExpired || attempt.isObsolete) {
      attempt.cancel();
      entry.undoAttempt();
      return isSaved && !entry.isExpired ? _requeue(entry) : _retryAfter(entry, _pause);
    }
    entry.stage = Stage.sent;
    if (attempt.follows case final id?) op['follows'] = id;
    attempt.sent(_link.ask(op, (answer) => _answered(entry, attempt, answer)));
    if (_isLastChance && !isBehind) return _sendWithoutWaiting(entry);
    if (pipeline.isPipelined(entry.subject)) _advance();
  }

  /// Sends a subject's next publish before the answer, since no store keeps it. The node keeps their order.
  void _sendWithoutWaiting(OutboxEntry previous) {
    final later = _outboxStore.waiting.skipWhile((entry) => entry != previous).skip(1);
    final next = later.where((entry) => entry.subject == previous.subject && entry.isActive && !entry.isExpired);
    if (next.firstOrNull case final entry? when entry.reply == null && entry.stage == Stage.idle) {
      if (entry.waitsForResume) return;
      previous.isOvertaken = true;
      _send(entry, isBehind: false);
    }
  }

  void _answered(OutboxEntry entry, Attempt attempt, Op answer) {
    attempt.answered(isAcked: answer['op'] == 'acked');
    if (answer['op'] == 'acked') {
      if (entry.reply != null) return _awaitReply(entry);
      entry.done.complete(
        Acked(
          mid: entry.mid,
          partition: answer['partition'] as int,
          offset: answer['offset'] as int,
          position: answer['pos'] == null ? null : parsePosition(answer['pos']),
          isDuplicate: answer['duplicate'] == true,
        ),
      );
      _outboxStore.remove(entry);
      return _changed();
    }
    final error = TidewireException.from(answer);
    if (error.code != 'unavailable') entry.undoAttempt();
    if (error.code == 'skipped') return _requeue(entry);
    if (retryAfter(answer) case final wait?) return _retryAfter(entry, wait);
    if (error.code == 'forbidden' && entry.after != null && entry.forbiddenRetries < _forbiddenRetryMs.length) {
      return _retryAfter(entry, Duration(milliseconds: _forbiddenRetryMs[entry.forbiddenRetries++]));
    }
    if (error.code != 'unauthenticated' || !_login.canAsk) {
      return _refuse(entry, error.code, error.message);
    }
    _links.settings.report(error);
    _link.renew();
    _retryAfter(entry, _pause);
  }

  void _retryAfter(OutboxEntry entry, Duration wait) {
    entry.stage = Stage.waiting;
    _expire();
    _link.later(wait, () => _requeue(entry));
  }

  void _requeue(OutboxEntry entry) {
    entry.stage = Stage.idle;
    _advance();
  }

  void _refuse(OutboxEntry entry, String code, String message) {
    if (entry.reply != null && entry.until == null && (entry.mayBeWritten || code == 'uncertain')) {
      // The node cannot check these attempts, so it would also refuse a retry that lists them.
      if (code == 'uncertain') entry.tried = null;
      return _awaitReply(entry..replyMs = 0);
    }
    entry.stage = Stage.idle;
    entry.refusal = entry.failure(entry.mayBeWritten ? 'uncertain' : code, message);
    entry.isUntraceable = code == 'uncertain';
    _userStore.runWithRetry(_markRefused);
  }

  Future<void> _markRefused() async {
    for (final entry in [..._outboxStore.waiting.where((entry) => entry.refusal != null)]) {
      await _outboxStore.markRefused(entry);
      entry.done.completeError(entry.refusal!);
      if (!_userStore.isHidden || !_userStore.exists) _userStore.report(entry.refusal!);
      if (entry.reply != null && !entry.isOwn) _deliver(entry, Reply(entry.pending, error: entry.refusal), () {});
      _changed();
    }
  }

  void _awaitReply(OutboxEntry request) {
    request
      ..stage = Stage.idle
      ..until = clock().millisecondsSinceEpoch + request.replyMs;
    _userStore.runWithRetry(_markSent);
  }

  Future<void> _markSent() async {
    try {
      final sent = _queued.where((entry) => entry.until != null && entry.refusal == null);
      await Future.forEach([...sent], _outboxStore.save);
    } finally {
      _changed(); // Replies are watched even if the write failed, because receiving them frees space in a full store.
    }
  }

  bool _hasReceiver(OutboxEntry request) => request.isOwn || _listeners.isNotEmpty;

  /// Is called when a listener was added or removed. The replies that a removed one has not taken are watched for
  /// again.
  void noteListeners({required bool hasLeft}) {
    for (final entry in _outboxStore.waiting) {
      if (hasLeft) entry.isDelivering = false;
    }
    _advance();
  }

  @override
  bool isAuthor(Link link) => !link.hasLost(_userStore.exists ? _userStore.owner : _login.current);

  @override
  void checked() => _advance();

  void noteLimit(String subject, {required bool isTemporary}) => _watches.noteLimit(subject, isTemporary: isTemporary);

  @override
  void checkLimited() {
    for (final entry in [..._unblocked(_outboxStore.waiting)]) {
      if (entry.reply == null || !entry.isActive || entry.stage != Stage.idle) continue;
      final since = entry.limitedSince ??= uptimeMs();
      if (uptimeMs() - since >= entry.replyMs) missed(entry, 'limit', Watches.noSubscription(entry));
    }
  }

  @override
  void missed(OutboxEntry request, String code, String message) {
    _refuse(request, code, message);
    _advance();
  }

  @override
  void replied(OutboxEntry request, Message reply) {
    request.isAnswered = true;
    if (!_hasReceiver(request)) return _changed();
    if (request.isOwn) {
      request.done.complete(reply);
      _outboxStore.remove(request);
      return _changed();
    }
    request.isDelivering = true;
    _advance();
    _deliver(request, Reply(request.pending, message: reply), () {
      _outboxStore.remove(request);
      _changed();
    });
  }

  /// Passes a reply to the listeners. [taken] only queues a deletion, so the store deletes the request after the
  /// listener has run.
  void _deliver(OutboxEntry request, Reply reply, void Function() taken) {
    for (final listener in _listeners) {
      listener.add((give) {
        if (_userStore.isHidden) request.isDelivering = false; // The reply is watched for again.
        if (_isStopped || _userStore.isHidden) return;
        taken();
        give(reply);
      });
    }
  }

  void _abandonAttempts() {
    _connectionGeneration++;
    for (final entry in _outboxStore.waiting) {
      if (entry.stage == Stage.storing) entry.undoAttempt();
      entry.stage = Stage.idle;
    }
  }

  @override
  void broke(int? closeCode) {
    _awaitsLogin = false;
    final sent = [..._outboxStore.waiting.where((entry) => entry.stage == Stage.sent)]..sort((a, b) => a.size - b.size);
    _abandonAttempts();
    // A proxy may have a lower frame limit than the node. Unless it is refused, the oversized publish would close every
    // new connection and block the others.
    if ((closeCode == 1009 || closeCode == 1007) && sent.isNotEmpty) {
      _refuse(sent.last..undoAttempt(), 'too_large', 'the connection was closed with $closeCode for this publish');
    }
    _expire();
  }

  @override
  void onDelayed(TidewireException error) {}

  @override
  void heard(String frame, Op op) {}
}
