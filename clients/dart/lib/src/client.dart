import 'dart:async';

import 'cursor.dart';
import 'environment.dart';
import 'error_reports.dart';
import 'escape.dart';
import 'event.dart';
import 'exception.dart';
import 'hold.dart';
import 'identity.dart';
import 'lifecycle.dart';
import 'link.dart';
import 'links.dart';
import 'list.dart';
import 'list_cache.dart';
import 'login.dart';
import 'logouts.dart';
import 'message.dart';
import 'op.dart';
import 'outbox.dart';
import 'outbox_entry.dart';
import 'platform.dart';
import 'publish.dart';
import 'records.dart';
import 'reply.dart';
import 'scrollback.dart';
import 'snapshot.dart';
import 'store.dart';
import 'store_part.dart';
import 'transport.dart';
import 'user_store.dart';
import 'warnings.dart';

/// The client of one user. At the end of the login call [logout], and make another client for the next one.
final class Tidewire {
  /// Makes a client, which connects when there is something to do.
  ///
  /// [nodes] are addresses such as `wss://live.example.com/ws`. The client starts with any of them, or with the first
  /// if [inOrder]. It waits at most [maxBackoff] between attempts. It calls [token] for each connection, and before a
  /// token expires. With a [store], lists and publishes outlive the process. If users log in, it needs their id as the
  /// [storeKey]. Each key has its own part of the store. A [request] needs [replies], the subject under which the
  /// backend answers this user, such as `subjectOf('replies', user)`.
  ///
  /// [onWarning] hears once of each thing that a node accepts but takes for a mistake, such as a filter that can match
  /// nothing. By default warnings are printed.
  Tidewire(
    List<String> nodes, {
    FutureOr<String?> Function()? token,
    Store? store,
    String? storeKey,
    String? replies,
    Transport? transport,
    bool inOrder = false,
    Duration maxBackoff = const Duration(seconds: 20),
    void Function(String)? onWarning,
  }) : _store = store,
       _replies = replies {
    final urls = [...nodes.map(Uri.parse)];
    if (urls.isEmpty || !urls.every((url) => url.isScheme('ws') || url.isScheme('wss'))) {
      throw ArgumentError.value(nodes, 'nodes', 'Name addresses such as wss://live.example.com/ws');
    }
    if (replies != null && (!replies.startsWith('/') || replies.endsWith('/*'))) {
      throw ArgumentError.value(replies, 'replies', 'Name a subject such as /replies/anna');
    }
    if (token != null && store != null && _orNull(storeKey) == null) throw ArgumentError(needsKey);
    _login = Login(token, onCookie: () => _userStore.leaveIfKeyless(), (earlier, {required isFinal}) {
      _holds.learned(earlier, isFinal: isFinal);
      _userStore.checkOwner(isOther: earlier != null, isFinal: isFinal);
      if (isFinal) _outbox.admitHeldBack();
      _outbox.noteAuthor();
    });
    _userStore = UserStore(
      store == null ? null : StorePart(store, _orNull(storeKey)),
      _login,
      report: _errors.report,
      onSwitch: _switchUser,
      onLock: _replaceOutbox,
      onClaim: () => _outbox.notePossibleLoss(),
      onReload: _reload,
    );
    final Settings settings = (
      nodes: urls,
      inOrder: inOrder,
      maxBackoff: maxBackoff,
      login: _login,
      transport: transport ?? defaultTransport(),
      report: _errors.report,
      warnings: Warnings(onWarning),
      onLimit: (subject, {required isTemporary}) => _outbox.noteLimit(subject, isTemporary: isTemporary),
      onSkew: (skew) => _skew = skew,
      onPermitted: () => _holds.retry(),
    );
    _links = Links(settings, resend: _resend);
    _listCache = ListCache(_userStore);
    _lists = Lists(_links, _listCache, _publish);
    _outbox = Outbox(_links, _listCache, _replyListeners, _heldBack, _errors, _outboxChanged);
  }

  static const _closed = TidewireException('closed', 'the client is closed');

  final Store? _store;
  final String? _replies;
  late final Login _login;
  late final UserStore _userStore;
  late final Links _links;
  late final Lists _lists;
  late ListCache _listCache;
  late Outbox _outbox; // a new one after each change of the user
  final _heldBack = <OutboxEntry, Identity>{};
  final _outboxChanges = StreamController<void>.broadcast();
  final _records = <Records>{};
  final _replyListeners = <Sink<Delivery>>{};
  late final _holds = Holds(_links);
  final _errors = ErrorReports();
  final _lifecycle = Lifecycle();
  final _closing = Completer<void>();
  int? _skew; // This is the clock of the node that told its time last, minus the device's.
  Timer? _phaseLimit;
  Completer<void>? _pausing; // It completes when a pause has ended, or will not take place.
  Completer<void>? _lastSends; // It completes when a close has sent the publishes that waited for subscriptions.

  bool get _isClosed => _lifecycle.phase == Phase.closed;

  /// The current time by the node's clock, in unix milliseconds like a record's `timestamp`. It is null until the first
  /// connection, and goes on while the client is offline.
  int? get nodeTime => _skew == null ? null : clock().millisecondsSinceEpoch + _skew!;

  /// What the client copes with by itself, and each publish that fails, with its content. That includes one of an
  /// earlier process, and one that a full outbox does not take, but none that you withdraw or that stays in the store.
  ///
  /// Failed publishes, `storage` and `other_user` wait for the next listener if nobody has heard them: the last 1,000.
  Stream<TidewireException> get errors => _errors.stream;

  void _switchUser({required bool mustReconnect}) {
    if (_isClosed) return _links.pause();
    _lists.restart(_listCache = ListCache(_userStore));
    if (mustReconnect) _links.restart();
    _outbox.noteSwitch(_listCache);
  }

  void _reload() {
    if (_isClosed) return;
    _outbox.reload();
    _switchUser(mustReconnect: false);
  }

  void _replaceOutbox() {
    if (_isClosed) return;
    _outbox.stop();
    if (_userStore.isLocked && _login.isSteady) _outbox.removeForeign();
    _outbox.end('other_user', 'another user has logged in before the answer');
    _outbox = Outbox(_links, _listCache, _replyListeners, _heldBack, _errors, _outboxChanged);
    _outboxChanged();
  }

  void _resend() {
    if (!_links.first.isReady) return;
    for (final writer in <Rider>[_holds, _outbox]) {
      if (_links.first.riders.contains(writer)) writer.opened();
    }
  }

  void _outboxChanged() {
    _outboxChanges.add(null);
    // The outbox may be in the middle of a frame or a job.
    scheduleMicrotask(_endDrain);
  }

  /// The newest record of each key of [subject]: the stored ones at once, then the current ones, then each change.
  ///
  /// With a [filter] such as `state=open|paid,total>100`, only records that match. With a [limit] of 1 to 1,000 the
  /// list starts with that many, and [LiveList.more] loads as many again. The node sends at most one change of each key
  /// in [conflate]. With [store] false the list is neither stored nor filled from the store: use that for who is online.
  LiveList list(
    String subject, {
    String? filter,
    Order order = Order.key,
    int? limit,
    Duration conflate = Duration.zero,
    bool store = true,
  }) {
    if (limit != null) RangeError.checkValueInInterval(limit, 1, 1000, 'limit');
    return _lists.list((
      subject: subject,
      filter: _orNull(filter),
      order: order,
      limit: limit,
      conflate: conflate,
      isStored: store,
    ));
  }

  /// Every record of [subject] once, each partition in order, over any break. Each listener has its own subscription.
  ///
  /// It starts after [resume], or else with the newest [history] records. With [left], a record that does not match the
  /// [filter] any more comes as a null. The stream ends with a [TidewireException] if the cluster refuses it.
  /// [onDelayed] hears of the refusals after which the client asks again, such as that of a whole connection.
  ///
  /// Without [resume] it can also start with the records [since] a time, or from [sinceAgo] before a node accepts it.
  /// Or it starts with the [last] 1 to 1,000 records of one key, also if they have left the node's cache. If the node
  /// cannot start that early, the first event is a [Gap], unless the stream's `lastLimited` is `start` or `limit`.
  /// Its `hasEarlier` says whether there may be earlier records, and its `earlier` scrolls back from the start.
  Stream<Event> records(
    String subject, {
    DateTime? since,
    Duration? sinceAgo,
    int? last,
    int history = 0,
    Cursor? resume,
    String? filter,
    bool left = false,
    Duration conflate = Duration.zero,
    void Function(TidewireException)? onDelayed,
  }) {
    if (last != null) RangeError.checkValueInInterval(last, 1, 1000, 'last');
    final start = {
      if (last != null) 'last': last,
      if (history != 0) 'history': history,
      if (since != null || sinceAgo != null) 'since': sinceField(since, sinceAgo),
    };
    final fields = {
      if (_orNull(filter) != null) 'filter': filter,
      if (left) 'left': true,
      if (conflate > Duration.zero) 'conflate_ms': conflate.inMilliseconds,
    };
    final listeners = Listeners(subject, fields, _closing.future);
    final stream = Stream<Event>.multi((out) {
      if (_isClosed) return out.close().ignore();
      final queue = StreamController<Event>();
      final records = Records(_links, subject, fields, start, resume, queue, onDelayed);
      _records.add(records..attach());
      listeners.add(records.scrollback);
      final taking = queue.stream.listen(
        (event) {
          records.taken(event);
          out.addSync(event);
        },
        onError: out.addErrorSync,
        onDone: out.closeSync,
      );
      out
        ..onPause = taking.pause
        ..onResume = taking.resume
        ..onCancel = () {
          _records.remove(records..close());
          return taking.cancel();
        };
    });
    listenersOf[stream] = listeners;
    return stream;
  }

  /// Stores a record, and sends it until Kafka has it once. Publishes to one subject with a key keep their order.
  ///
  /// It is sent after the start of the [records] that have a listener by now, so these get the record.
  ///
  /// The value is [data] as JSON, [text] or [bytes]. Without any, the record deletes its key. The same [mid] is the
  /// same record; the default is random. After [expires] it is [refused] instead of sent, and a node refuses an attempt
  /// that reaches it later. Fails with a [TidewireException].
  Future<Acked> publish(
    String subject, {
    Object? data,
    String? text,
    List<int>? bytes,
    Map<String, String>? headers,
    String? mid,
    Ack ack = Ack.kafka,
    Duration? expires,
  }) => _publish(pubOp(subject, data: data, text: text, bytes: bytes, headers: headers, mid: mid, ack: ack), expires);

  Future<Acked> _publish(Op op, Duration? expires) => _add(OutboxEntry(op, _deadline(expires)));

  Future<T> _add<T>(OutboxEntry entry) async {
    entry
      ..waitsForResume = _lifecycle.isPaused
      ..isFromLossListener = _errors.isReportingLoss;
    _isClosed ? _outbox.lose(entry, _closed.code, _closed.message) : _outbox.add(entry);
    return await entry.done.future as T;
  }

  static int? _deadline(Duration? wait) => wait == null ? null : clock().add(wait).millisecondsSinceEpoch;

  /// Publishes, and completes with the backend's reply. If the process ends before that, the reply comes in [replies].
  ///
  /// Fails as [publish] does, and sends nothing if replies cannot be read. It fails with `uncertain` if no reply has
  /// come [replyWithin] after it was sent. Throws a [StateError] if the client was made without `replies`.
  ///
  /// [after] is the message id of an earlier request. This one is sent when that one has its reply or has failed, and is
  /// then retried for four seconds if it is `forbidden`.
  Future<Message> request(
    String subject, {
    Object? data,
    String? text,
    List<int>? bytes,
    Map<String, String>? headers,
    String? mid,
    Duration? expires,
    Duration replyWithin = const Duration(days: 1),
    String? after,
  }) {
    if (_replies == null) throw StateError("A request needs the client's replies, such as subjectOf('replies', user)");
    final op = pubOp(subject, data: data, text: text, bytes: bytes, headers: headers, mid: mid, ack: Ack.kafka);
    final reply = _replies + subjectOf('t', op['mid']).substring('/t'.length);
    return _add(OutboxEntry(op, _deadline(expires), reply: reply, replyMs: replyWithin.inMilliseconds, after: after));
  }

  /// The ends of the requests from before a restart. Their replies wait until somebody listens.
  Stream<Reply> get replies => Stream.multi((out) {
    if (_isClosed) return out.close().ignore();
    final queue = StreamController<Delivery>();
    final taking = queue.stream.listen((deliver) => deliver(out.addSync), onDone: out.closeSync);
    _replyListeners.add(queue);
    _outbox.noteListeners(hasLeft: false);
    out
      ..onPause = taking.pause
      ..onResume = taking.resume
      ..onCancel = () {
        _replyListeners.remove(queue);
        _outbox.noteListeners(hasLeft: true);
        return taking.cancel();
      };
  });

  /// Holds a key in the cluster's topic of presence. It exists while the client is connected, so not during a [pause].
  ///
  /// The value is [data] as JSON, [text] or [bytes]. Holds of one subject share a key, with the value that was set last.
  Hold hold(String subject, {Object? data, String? text, List<int>? bytes}) {
    final hold = _holds.hold(subject, data, text, bytes);
    if (_isClosed) _holds.end(_closed);
    return hold;
  }

  /// The publishes and requests that are stored and not answered, oldest first: now, and after each change.
  Stream<List<Pending>> get pending => _watch(() => _outbox.pending);

  /// The stored publishes that were refused, are uncertain or have expired, oldest first: now, and after each change.
  ///
  /// Each stays, also over restarts, until [dismiss] or a new publish with its `mid` and subject.
  Stream<List<Refused>> get refused => _watch(() => _outbox.refused);

  Stream<T> _watch<T>(T Function() look) => Stream.multi((out) {
    var isStale = false;
    void give() {
      isStale = out.isPaused;
      if (!isStale && !out.isClosed) out.add(look());
    }

    final changes = _outboxChanges.stream.listen((_) => give(), onDone: out.close);
    changes.pause(_userStore.idle.then((_) => give()));
    out
      ..onResume = (() => isStale ? give() : null)
      ..onCancel = changes.cancel;
  });

  /// Deletes a [refused] publish. Fails with a [TidewireException] if the store does. It also gives up a request that
  /// is sent or from before a restart, although the backend may still carry that out.
  Future<void> dismiss(String mid) => _outbox.dismiss(mid);

  /// Takes back a [pending] publish. True: it was not written and never will be. Otherwise it goes on.
  Future<bool> withdraw(String mid) => _outbox.withdraw(mid);

  /// Keeps the client connected until the handle is released. Each screen and each worker takes one of its own.
  ///
  /// It ends a pause, and costs a connected client nothing. 700 ms after the last release the client pauses.
  KeepConnected keepConnected() {
    _handle(_lifecycle.keep);
    return KeepConnected._(() => _handleAndWait(_lifecycle.release));
  }

  /// Saves, sends what was published so far for at most five seconds, and disconnects. Completes after all that.
  ///
  /// Later publishes wait for [resume], [keepConnected] or another [pause]. While a handle is held, it only saves.
  Future<void> pause() => _handleAndWait(_lifecycle.pause);

  /// Ends a pause, replaces the connection at once, and asks again for refused lists.
  void resume() => _handle(_lifecycle.resume);

  /// Replaces the connection at once, because the old one may be dead without a sign. It never ends a pause.
  void networkChanged() => _handle(_lifecycle.networkChanged);

  Future<void> _handleAndWait(Effect Function() event) async {
    _handle(event);
    await _pausing?.future;
    await _userStore.idle;
  }

  /// Passes an event to the lifecycle, and does what that decides.
  void _handle(Effect Function() event) {
    final before = _lifecycle.phase;
    final effect = event();
    if (_lifecycle.phase != before) _beginPhase();
    switch (effect) {
      case Effect.none:
        break;
      case Effect.save:
        _lists.save();
      case Effect.drain:
        _drain();
      case Effect.disconnect:
        _links.pause(sender: _lastSends == null ? null : _outbox);
      case Effect.wake:
        _links.wake();
      case Effect.resume:
        _endPause();
      case Effect.reconnect:
        _login.askAgain();
        _links.reconnect(onlyFirst: _lifecycle.isPaused);
    }
  }

  void _beginPhase() {
    _holds.isPaused = _lifecycle.isPaused || _isClosed;
    _links.starts.noteEnding(isEnding: _holds.isPaused);
    _phaseLimit?.cancel();
    if (_lifecycle.limit case final limit?) {
      _phaseLimit = Timer(limit, () => _handle(_lifecycle.timeOut));
      _pausing ??= Completer();
    } else {
      _pausing?.complete();
      _pausing = null;
    }
  }

  void _drain() {
    _lists.save();
    _userStore.retryFailed();
    _outbox
      ..restore()
      ..release();
    _outbox.isDrained ? _endDrain() : _links.first.hurry();
  }

  void _endDrain() {
    if (_lastSends?.isCompleted == false && _outbox.isDrained) _lastSends!.complete();
    if (_lifecycle.phase == Phase.draining && _outbox.isDrained) _handle(_lifecycle.drained);
  }

  void _endPause() {
    _login.askAgain();
    _userStore.retryFailed();
    _links.resume();
    if (_userStore.exists) _login.token().ignore(); // A client without a connection must notice another user too.
    _outbox.release();
    _lists.retry();
  }

  /// Ends all streams and holds, and completes when the store is not used any more. The outbox stays there.
  ///
  /// If publishes wait for a subscription, it first sends them, for at most a second. Otherwise it does not wait for
  /// the answers to publishes, whose calls fail: await them first.
  Future<void> close() => _end(wipe: false);

  /// Closes the client, empties its lists, and deletes all that its key has stored, also publishes that wait.
  ///
  /// Fails with a [TidewireException] if the store does, or belongs to another user. It may be called again. It also
  /// fails with `storage`, after the deletion, if it must leave data that was stored without a key and may be this
  /// user's. Another call does not help then.
  Future<void> logout() => noteLogout(_store, _end(wipe: true));

  Future<void> _end({required bool wipe}) async {
    if (!_isClosed && !wipe && _outbox.isDelayed) {
      _lastSends = Completer();
      _outbox.isClosing = true;
    }
    _handle(_lifecycle.close);
    if (!_closing.isCompleted) _closing.complete();
    _lists.close(empty: wipe);
    for (final records in [..._records]) {
      records.close();
    }
    _holds.end(_closed);
    _outbox.failHeldBack(_closed.code, _closed.message, (_) => true);
    if (_lastSends case final sends?) {
      await sends.future.timeout(const Duration(seconds: 1), onTimeout: () {});
      _links.pause();
    }
    _outbox.stop();
    for (final listener in _replyListeners) {
      listener.close();
    }
    _replyListeners.clear();
    if (!wipe) _outbox.restore();
    try {
      await _userStore.close();
      if (wipe) await _userStore.wipe();
    } finally {
      await _outbox.end('closed', 'the client was closed before the answer', isLogout: wipe);
      _login.close();
      if (wipe && !_outboxChanges.isClosed) _outboxChanges.add(null);
      _outboxChanges.close().ignore();
      _errors.close();
    }
  }

  static String? _orNull(String? text) => text == '' ? null : text;
}

/// A reason for a client to be connected, such as a screen that is shown or a worker that runs.
final class KeepConnected {
  KeepConnected._(this._release);

  final Future<void> Function() _release;
  Future<void>? _released;

  /// Gives the handle back. A second call does nothing more.
  ///
  /// After the last handle it completes with the pause that follows, or as soon as it is clear that there will be none.
  Future<void> release() => _released ??= _release();
}
