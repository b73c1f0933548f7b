import 'dart:async';
import 'dart:math';

import 'catalog.dart';
import 'cursor.dart';
import 'exception.dart';
import 'identity.dart';
import 'letter.dart';
import 'letters.dart';
import 'link.dart';
import 'links.dart';
import 'login.dart';
import 'message.dart';
import 'op.dart';
import 'publish.dart';
import 'reply.dart';
import 'shelf.dart';
import 'watches.dart';

/// Is called when a listener is ready for a reply, with the function that gives it one.
typedef Delivery = void Function(void Function(Reply) give);

/// The publishes of one user, from the call to the answer.
///
/// 1. A publish is stored before it is sent, and so is the time of each attempt: the node looks for repeats there.
/// 2. Only the first publish of each subject is under way.
/// 3. A missing or bad token never empties the outbox.
/// 4. The app hears of a refusal, and the subject goes on, only when the store would not send that publish again.
/// 5. A request that may have been written does not end there. It waits for its reply, and its subject goes on.
final class Outbox implements Rider, Asker {
  Outbox(this._links, Catalog catalog, this._listeners, this._onChange)
    : _shelf = catalog.shelf,
      _letters = Letters(catalog) {
    _shelf.insist(() async {
      await _letters.load();
      _changed();
    });
    if (_shelf.isLocked) _link.add(this); // only a node can tell whom some tokens name
  }

  static const _unheard = Duration(days: 7); // after its time, a request that nobody listens for is deleted
  static const _pause = Duration(seconds: 5); // after a failure that names no time
  static const _ownerPause = Duration(seconds: 10); // between two looks for the owner of a locked store

  final Links _links;
  final Shelf _shelf;
  final Letters _letters;
  final Set<Sink<Delivery>> _listeners; // for the replies to requests without a caller
  final void Function() _onChange;
  late final _watches = Watches(_links, this);
  final _adding = <Letter>{}; // not stored yet
  var _turn = 0; // counts connections
  var _isStopped = false, _awaitsLogin = false;
  Timer? _expiring;

  Link get _link => _links.first;
  Login get _login => _links.settings.login;
  Iterable<Letter> get _queued => _letters.waiting.where((letter) => !letter.isMoved);
  Set<Letter> get _all => {..._letters.waiting, ..._adding};

  List<Pending> get pending => [for (final letter in _letters.waiting) letter.pending];
  List<Refused> get refused => [for (final letter in _letters.refused) letter.refused];

  /// Nothing waits to be sent, except what is held.
  bool get isDrained => _all.every((letter) => letter.isHeld || letter.isMoved);

  Future<Object> add(Letter letter) {
    if (_isStopped) return Future.error(letter.failure('closed', 'the client is closed'));
    _dropUnheard();
    final all = _all;
    if (all.length >= maxLetters || sizeOf(all) + letter.size > maxLetterBytes) {
      return Future.error(letter.failure('queue_full', '${all.length} publishes wait: try later'));
    }
    _adding.add(letter..isOwn = true);
    _login.start(); // so that it has an author also if no connection is tried
    noteAuthor();
    _store(letter);
    return letter.done.future;
  }

  /// An app that never listens for replies must not fill its outbox.
  void _dropUnheard() {
    final limit = DateTime.now().subtract(_unheard).millisecondsSinceEpoch;
    bool isUnheard(Letter letter) => letter.awaitsReply && !_isAwaited(letter) && letter.until! < limit;
    [..._letters.waiting.where(isUnheard)].forEach(_letters.remove);
  }

  Future<void> _store(Letter letter) async {
    try {
      await _shelf.use(() => _letters.add(letter));
    } on TidewireException catch (error) {
      letter.done.completeError(letter.failure(error.code, error.message));
    }
    _adding.remove(letter);
    _changed();
  }

  /// If somebody is logged in, the publishes that wait are theirs.
  void noteAuthor() {
    if (!_login.hasToken || _login.current == nobody) return;
    for (final letter in _all) {
      letter.hasAuthor = true;
    }
  }

  Future<bool> withdraw(String mid) async => !_isStopped && await _shelf.attempt(() => _withdraw(mid)) == true;

  Future<bool> _withdraw(String mid) async {
    await _letters.load();
    final meant = [..._letters.waiting.where((letter) => letter.mid == mid)];
    if (meant.isEmpty || meant.any((letter) => letter.tried != null || !letter.isActive)) return false;
    for (final letter in meant) {
      letter.isLeaving = true;
    }
    try {
      for (final letter in meant) {
        await _letters.erase(letter);
        letter.done.completeError(letter.failure('aborted', 'the publish was withdrawn'));
      }
      return true;
    } finally {
      for (final letter in meant) {
        letter.isLeaving = false;
      }
      _changed();
    }
  }

  Future<void> dismiss(String mid) async {
    if (_isStopped) throw const TidewireException('closed', 'the client is closed');
    await _shelf.use(() => _letters.dismiss(mid)).whenComplete(_changed);
  }

  /// Lets the publishes go that were made after `pause`.
  void release() {
    for (final letter in _all) {
      letter.isHeld = false;
    }
    _advance();
  }

  /// Writes all publishes again if the store has vanished.
  void restore() => _shelf.insist(_letters.restore);

  /// Writes again those that the store lacks.
  void doubt() => _letters.doubt();

  /// Sends nothing more. The caller drops the connection, so no answer comes either.
  void stop() {
    _isStopped = true;
    _abandonAttempts();
    _expiring?.cancel();
    _watches.close();
    _links.leave(_link, this);
  }

  /// Takes out what was stored while the client took a stranger for the owner, under whom it would be written.
  void retract() => _shelf.despiteLock((store) async {
    for (final letter in [..._letters.waiting.where((letter) => letter.isOwn && !letter.mayBeWritten)]) {
      _letters.waiting.remove(letter);
      var code = otherUser.code;
      try {
        await store!.delete(letter.outName).catchError((Object _) => store.delete(letter.outName));
      } catch (_) {
        _shelf.discarded.add(letter.outName);
        code = 'uncertain';
      }
      final error = letter.failure(code, otherUser.message);
      letter.done.completeError(error);
      _shelf.report(error);
    }
  });

  /// Ends the wait of all callers after [stop]. Those whose publish is neither stored nor sent get [code].
  Future<void> end(String code, String message) async {
    final entries = _all.isEmpty ? null : await _shelf.inventory();
    for (final letter in _letters.waiting) {
      final isStored = entries?.contains(letter.outName) ?? true;
      final lost = letter.refusal ?? letter.failure(letter.mayBeWritten ? 'uncertain' : code, message);
      letter.done.completeError(isStored ? letter.failure('stored', message) : lost);
      if (!isStored && _shelf.exists) _shelf.report(lost); // its caller may have ended with an earlier process
    }
    _letters.waiting.clear();
    _letters.refused.clear();
  }

  void _changed() {
    if (_isStopped) return;
    _advance();
    _onChange();
  }

  void _advance() {
    if (_isStopped) return;
    _expire();
    _watches.review({..._letters.waiting.where((letter) => letter.awaitsReply && _isAwaited(letter))});
    _queued.isEmpty && !_shelf.isLocked ? _links.leave(_link, this) : _link.add(this);
  }

  void _expire() {
    _expiring?.cancel();
    final mortal = _letters.waiting.where((letter) => letter.isActive && letter.expires != null);
    final now = DateTime.now().millisecondsSinceEpoch;
    int? wait;
    for (final letter in mortal) {
      if (letter.expires! > now) {
        wait = min(wait ?? 60000, letter.expires! - now); // timers stand still while the device sleeps
      } else if (letter.stage == Stage.idle || letter.stage == Stage.waiting) {
        _refuse(letter, 'expired', 'the publish could not be sent in its time');
      }
    }
    if (wait != null) _expiring = Timer(Duration(milliseconds: wait), _expire);
  }

  @override
  void opened() {
    if (_shelf.isLocked) return _awaitLogin(_ownerPause);
    if (_link.hasLost(_shelf.owner)) {
      if (!_awaitsLogin) {
        _shelf.report(const TidewireException('unauthenticated', 'publishes wait for their author to log in'));
      }
      return _awaitLogin(_pause);
    }
    _expire();
    final subjects = <String>{};
    for (final letter in _queued) {
      if (subjects.add(letter.subject) && letter.stage == Stage.idle && letter.isActive && !letter.isHeld) {
        _send(letter);
      }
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

  Future<void> _send(Letter letter) async {
    if (letter.hasAuthor && _link.hasLost(_login.current)) {
      return _refuse(letter, 'unauthenticated', 'its author is not logged in any more');
    }
    if (letter.size + envelope > _link.maxFrameBytes) {
      return _refuse(letter, 'too_large', 'a publish may have ${_link.maxFrameBytes - envelope} bytes');
    }
    if (!_watches.allow(letter)) return;
    final turn = _turn;
    final op = letter.attempt(DateTime.now().millisecondsSinceEpoch, _link.skew);
    if (op == null) return _refuse(letter, 'uncertain', 'this node cannot look for an earlier attempt: upgrade it');
    letter.stage = Stage.storing;
    final isSaved = await _shelf.use(() => _letters.save(letter)).then((_) => true, onError: (Object _) => false);
    if (turn != _turn) return;
    if (!isSaved || letter.isExpired) {
      letter.takeBack();
      return _repeat(letter, _pause);
    }
    letter.stage = Stage.sent;
    _link.ask(op, (answer) => _answered(letter, answer));
  }

  void _answered(Letter letter, Op answer) {
    if (answer['op'] == 'acked') {
      if (letter.reply != null) return _awaitReply(letter);
      letter.done.complete(
        Acked(
          mid: letter.mid,
          partition: answer['partition'] as int,
          offset: answer['offset'] as int,
          position: answer['pos'] == null ? null : parsePosition(answer['pos']),
          isDuplicate: answer['duplicate'] == true,
        ),
      );
      _letters.remove(letter);
      return _changed();
    }
    final error = TidewireException.from(answer);
    if (error.code != 'unavailable') letter.takeBack();
    if (retryAfter(answer) case final wait?) return _repeat(letter, wait);
    if (error.code != 'unauthenticated' || !_login.canAsk) {
      return _refuse(letter, error.code, error.message);
    }
    _links.settings.report(error);
    _link.renew();
    _repeat(letter, _pause);
  }

  void _repeat(Letter letter, Duration wait) {
    letter.stage = Stage.waiting;
    _expire();
    _link.later(wait, () {
      letter.stage = Stage.idle;
      _advance();
    });
  }

  void _refuse(Letter letter, String code, String message) {
    if (letter.reply != null && letter.until == null && (letter.mayBeWritten || code == 'uncertain')) {
      if (code == 'uncertain') letter.tried = null; // a repeat that named these attempts would be refused too
      return _awaitReply(letter);
    }
    letter.stage = Stage.idle;
    letter.refusal = letter.failure(letter.mayBeWritten ? 'uncertain' : code, message);
    letter.isUntraceable = code == 'uncertain';
    _shelf.insist(_handBack);
  }

  Future<void> _handBack() async {
    for (final letter in [..._letters.waiting.where((letter) => letter.refusal != null)]) {
      await _letters.handBack(letter);
      letter.done.completeError(letter.refusal!);
      _shelf.report(letter.refusal!);
      if (letter.reply != null && !letter.isOwn) _tell(Reply(letter.pending, error: letter.refusal), () {});
      _changed();
    }
  }

  void _awaitReply(Letter request) {
    request
      ..stage = Stage.idle
      ..until = DateTime.now().millisecondsSinceEpoch + request.replyMs;
    _shelf.insist(_moveSent);
  }

  Future<void> _moveSent() async {
    try {
      final sent = _queued.where((letter) => letter.until != null && letter.refusal == null);
      await Future.forEach([...sent], _letters.save);
    } finally {
      _changed(); // a full store must not keep the replies away, which would make room
    }
  }

  bool _isAwaited(Letter request) => request.isOwn || _listeners.isNotEmpty;

  /// A listener has come or gone. What one has not taken is looked for again.
  void noteListeners({required bool hasLeft}) {
    for (final letter in _letters.waiting) {
      if (hasLeft) letter.isTold = false;
    }
    _advance();
  }

  @override
  bool isAuthor(Link link) => !link.hasLost(_shelf.exists ? _shelf.owner : _login.current);

  @override
  void checked() => _advance();

  @override
  void missed(Letter request, String code, String message) {
    _refuse(request, code, message);
    _advance();
  }

  @override
  void replied(Letter request, Message reply) {
    if (request.isOwn) {
      request.done.complete(reply);
      _letters.remove(request);
      return _changed();
    }
    request.isTold = true;
    _advance();
    _tell(Reply(request.pending, message: reply), () {
      _letters.remove(request);
      _changed();
    });
  }

  /// The store gets to what [taken] asks for only after the listener has run.
  void _tell(Reply reply, void Function() taken) {
    for (final listener in _listeners) {
      listener.add((give) {
        if (_isStopped) return;
        taken();
        give(reply);
      });
    }
  }

  void _abandonAttempts() {
    _turn++;
    for (final letter in _letters.waiting) {
      if (letter.stage == Stage.storing) letter.takeBack();
      letter.stage = Stage.idle;
    }
  }

  @override
  void broke(int? closeCode) {
    _awaitsLogin = false;
    final sent = [..._letters.waiting.where((letter) => letter.stage == Stage.sent)]..sort((a, b) => a.size - b.size);
    _abandonAttempts();
    // A proxy may have a lower limit than the node. That publish would block the others for ever.
    if ((closeCode == 1009 || closeCode == 1007) && sent.isNotEmpty) {
      _refuse(sent.last..takeBack(), 'too_large', 'the connection was closed with $closeCode for this publish');
    }
    _expire();
  }

  @override
  void onDelayed(TidewireException error) {}

  @override
  void heard(String frame, Op op) {}
}
