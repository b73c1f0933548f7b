import 'dart:async';

import 'environment.dart';
import 'identity.dart';
import 'op.dart';

/// Asks the app for tokens, and sees whom each one names before anybody uses it.
///
/// Callers share the running call. One that hangs is overtaken by another, and its late answer counts only if no later
/// call has answered: the function may have shown a login, but an old user's token must not replace a new user's.
final class Login {
  Login(this._function, this._onNews, {this.onCookie});

  /// After this time the token function is asked again.
  static const patience = Duration(seconds: 60);
  static const _hangsAfter = Duration(seconds: 5);
  static const _firstWait = Duration(milliseconds: 300);
  static const _spareLife = Duration(seconds: 10);

  final FutureOr<String?> Function()? _function;

  /// It gets the earlier user if a token seems to be another's, and whether that is final, because no node has anything
  /// to add.
  final void Function(Identity? earlier, {required bool isFinal}) _onNews;
  final void Function()? onCookie;
  var _isNodeSilent = false; // The last node has accepted a token without naming a user, so tokens decide.
  Completer<String?>? _call; // The callers wait for it.
  var _calledAt = clock(); // This is the time of day, because timers stand still while the device sleeps.
  var _answered = 0; // This is the number of the latest call that has answered.
  ({String? token})? _shared; // This is its answer, for as long as refused lists may share it.
  var _isClosed = false;
  Timer? _deadline;
  Future<String?>? _first;
  DateTime? _spareUntil; // until then the first answer waits for the first connection

  /// How often the function has been called.
  var calls = 0;

  /// The latest user that a token has named. A missing token does not change it.
  Identity current = nobody;

  /// A node has accepted a token of the [current] user.
  var isConfirmed = false;

  /// The function's latest answer was a token.
  var hasToken = false;

  /// The function has never failed and has always given the same token, so the client has had only one user.
  var isSteady = true;
  String? _firstToken;

  bool get canAsk => _function != null;

  /// Asks the function, unless it has been asked before. The first connection gets that answer.
  void start() {
    if (_first != null) return;
    final first = token();
    _spareUntil = clock().add(_spareLife);
    first.catchError((Object _) => null).then((token) {
      if (token == null) _spareUntil = null; // the user may be about to log in
    });
  }

  /// Waits a moment for the function's first answer or failure.
  Future<void> firstLook() {
    start();
    return _first!.timeout(_firstWait).then((_) {}, onError: (Object _) {});
  }

  /// Returns a fresh token, or null if nobody is logged in. Fails if the function does.
  ///
  /// With [after], the answer of any call after so many others is fresh enough.
  Future<String?> token({int? after}) {
    if (_shared case (:final token) when after != null && _answered > after) return Future.value(token);
    final isSpare = _spareUntil?.isAfter(clock()) ?? false;
    _spareUntil = null;
    if (isSpare) return _first!;
    if (_call case final call?) return call.future;
    final call = Completer<String?>();
    _call = call;
    _first ??= call.future;
    _ask();
    return call.future;
  }

  Future<void> _ask() async {
    final number = ++calls;
    void fail(Object error) {
      if (number != calls || _call == null || _isClosed) return;
      isSteady = false;
      _takeCall()?.completeError(error);
    }

    _calledAt = clock();
    _deadline?.cancel();
    _deadline = Timer(patience, () => fail(TimeoutException('no answer', patience)));
    final String? token;
    try {
      token = await _function?.call();
    } catch (error) {
      return fail(error);
    }
    if (number < _answered || _isClosed) return;
    _answered = number;
    final call = _takeCall();
    hasToken = token != null && token.isNotEmpty;
    _firstToken ??= token;
    if (!hasToken || token != _firstToken) isSteady = false;
    _shared = (token: hasToken ? token : null);
    _learn(identityOf(token), isFinal: _isNodeSilent);
    call?.complete(hasToken ? token : null);
  }

  Completer<String?>? _takeCall() {
    final call = _call;
    _call = null;
    _deadline?.cancel();
    return call;
  }

  /// A node has accepted [token] with this [answer].
  void confirm(String token, Op answer) {
    _isNodeSilent = answer['user'] == null;
    _learn(identityOf(token, answer), isFinal: true, isFromNode: true);
  }

  /// A node has accepted a connection without a token, but may have named a user by a cookie.
  void confirmNobody({required bool hasCookie}) {
    if (hasCookie) onCookie?.call();
    _onNews(null, isFinal: true);
  }

  /// Keeps the claim that a node has named for [other], because it also tells the next users apart.
  void inheritClaim(Identity other) {
    current = (user: current.user, claim: current.claim ?? other.claim, sub: current.sub, claims: current.claims);
  }

  void _learn(Identity news, {required bool isFinal, bool isFromNode = false}) {
    final earlier = current.mayBe(news) ? null : current;
    isConfirmed = isFromNode || (isConfirmed && earlier == null);
    current = earlier == null ? current.followedBy(news) : news;
    if (earlier != null) inheritClaim(earlier);
    _onNews(earlier, isFinal: isFinal);
  }

  /// Forgets earlier answers, and repeats the running call once it is five seconds old: it may hang on a lost network.
  void askAgain() {
    _spareUntil = null;
    _shared = null;
    if (_call == null) return;
    _deadline?.cancel();
    _deadline = Timer(_hangsAfter - clock().difference(_calledAt).abs(), _ask);
  }

  void close() {
    _isClosed = true;
    _takeCall();
  }
}
