import 'dart:async';
import 'dart:convert';
import 'dart:math';

import 'addresses.dart';
import 'environment.dart';
import 'exception.dart';
import 'identity.dart';
import 'lateness.dart';
import 'login.dart';
import 'op.dart';
import 'pipeline.dart';
import 'replaceable.dart';
import 'transport.dart';
import 'warnings.dart';

/// What all connections of a client share.
typedef Settings =
    ({
      List<Uri> nodes,
      bool inOrder,
      Duration maxBackoff,
      Login login,
      Transport transport,
      void Function(TidewireException) report,
      Warnings warnings,
      void Function(String subject, {required bool isTemporary}) onLimit,
      void Function(int) onSkew, // A node has told its time.
      void Function() onPermitted, // A list that was forbidden is live again.
    });

/// A user of a link: a subscription or the outbox.
abstract interface class Rider {
  /// The link is ready for ops.
  void opened();

  /// The connection has ended, and open requests get no answer.
  void broke(int? closeCode);

  /// The node has refused something, which is tried again.
  void onDelayed(TidewireException error);

  /// An op has come that answers no request. Throws if it breaks the protocol.
  void heard(String frame, Op op);
}

/// A rider whose data is stale while the connection is late.
abstract interface class FreshnessListener {
  /// The lateness of the connection has changed, or the node has sent `stale` or `fresh` for this rider.
  void onFreshness();
}

/// A connection that comes back by itself, for as long as it has riders.
final class Link {
  Link(this._settings, {required bool paused})
    : _isPaused = paused,
      _addresses = Addresses(_settings.nodes, inOrder: _settings.inOrder);

  static const _patience = Duration(seconds: 20); // for a connection and each step of the greeting
  static const _ourFault = {1007, 1009, 4001, 4009}; // close codes

  final Settings _settings;
  final riders = <Rider>{};
  bool _isPaused;
  final Addresses _addresses;
  var _failures = 0;
  var _hasFailed = false; // the last attempt to connect
  TidewireException? _refusal; // of that attempt, by the node
  var _leastWait = Duration.zero;
  Timer? _nodeWait; // No attempt begins while the `retry_ms` of a node runs.
  Timer? _backoff; // This is [_timer] while that waits for the next attempt.
  Timer? _timer; // until the next attempt, or until the connection counts as dead; null: the link is idle

  // Of the current attempt. What an earlier one has begun sees another _turn, and does nothing.
  var _turn = 0, _id = 0;
  final _answers = <int, void Function(Op)>{};
  final _timers = <Timer>{};
  var _maxSilence = _patience;
  var _hasServed = false;
  Future<void>? _renewal;
  Timer? _nextRenewal;
  TextSocket? _socket;
  late Uri _url;
  String? _token;
  var _callsAtToken = 0; // The token function had been called this often when this link last got its result.
  String? _user; // as in `authed`: empty if the token names nobody, null if the node does not tell

  /// Ops may be sent.
  var isReady = false;

  /// The largest frame that the node takes.
  var maxFrameBytes = 0;

  /// The cluster's clock minus the device's, in milliseconds. Null: the node runs a release that does not tell its time.
  int? skew;

  /// Each `welcome` replaces it.
  var pipeline = Pipeline(isSupported: false);

  /// When the last frame came. It is the time of day, because a stopwatch stands still while the device sleeps.
  var heardAt = clock();

  /// It exists from the node's `welcome` until the connection ends.
  Lateness? lateness;

  /// A node has refused a connection, and none has been ready since.
  var isRefused = false;

  var _earlierMs = 0, _readyAt = 0;

  /// The link's connections have been ready for this long in all.
  int get connectedMs => _earlierMs + (isReady ? uptimeMs() - _readyAt : 0);

  bool get hasToken => _token != null;

  /// This number rises whenever a connection or an attempt ends.
  int get turn => _turn;

  bool get isOffline => _isPaused || _hasFailed;

  /// Returns whether [author] is somebody, and this connection would write as nobody.
  bool hasLost(Identity author) {
    if (author.isBlank) return false;
    if (_token == null) return true;
    if (_user != '') return false;
    // A node may take its users from a claim that the author's tokens have never had.
    final shown = identityOf(_token);
    return author.user != null || shown.isBlank || shown.sub != author.sub;
  }

  /// Adds a rider. If that starts a connection, a token from a call [tokenAfter] so many others serves it.
  void add(Rider rider, {int? tokenAfter}) {
    riders.add(rider);
    if (_refusal case final refusal?) rider.onDelayed(refusal);
    isReady ? rider.opened() : _start(tokenAfter);
  }

  void pause() {
    _isPaused = true;
    _drop();
    _nodeWait?.cancel();
  }

  /// Leaves the connection to one rider, and makes no further one.
  void reserveFor(Rider last) {
    _isPaused = true;
    for (final rider in [...riders.where((rider) => rider != last)]) {
      rider.broke(null);
    }
  }

  /// Ends a pause, and connects at once.
  void resume() {
    _isPaused = false;
    _leastWait = Duration.zero;
    _nodeWait?.cancel();
    reconnect();
  }

  /// Replaces the connection or attempt without a backoff. A pause and a node's `retry_ms` still count.
  void reconnect() {
    _hasFailed = false;
    _closeToReconnect();
    _drop();
    _timer?.cancel();
    _timer = null;
    _failures = 0;
    _start();
  }

  /// Cuts the backoff short. A node's `retry_ms` still counts.
  void wake() {
    if (_backoff?.isActive ?? false) reconnect();
  }

  /// Connects at once, unless there is a connection or one is being made.
  void hurry() {
    if (_isPaused || (_hasFailed && _socket == null)) resume();
  }

  /// Gives up a connection that may be that of another user.
  void restart() {
    _refusal = null;
    if (_timer != null) _drop();
  }

  /// Sends a request and returns its id. [then] throws if the answer breaks the protocol.
  int ask(Op op, void Function(Op) then) {
    _answers[++_id] = then;
    _socket!.send(jsonEncode({...op, 'id': _id}));
    return _id;
  }

  /// Calls [then] after a while, unless the connection ends before.
  void later(Duration wait, void Function() then) {
    _timers
      ..removeWhere((timer) => !timer.isActive)
      ..add(Timer(wait, then));
  }

  /// Sends a GET request to this connection's node, with its token.
  Future<HttpAnswer> get(String path, Map<String, String> query) {
    final url = _url.resolve(path).replace(scheme: _url.isScheme('wss') ? 'https' : 'http', queryParameters: query);
    final headers = {if (_token != null) 'Authorization': 'Bearer $_token'};
    return _settings.transport.get(url, headers).timeout(const Duration(minutes: 1));
  }

  /// Gets a fresh token and shows it on this connection. The old one works meanwhile.
  ///
  /// Completes after the first try, and never if the connection ends before. With [after], a token is fresh if the
  /// function was called for it after so many other calls. So refused lists share one call.
  Future<void> renew({int? after}) {
    if (!_settings.login.canAsk) return Future.value();
    if (_renewal case final renewal?) return renewal;
    if (after != null && _callsAtToken > after) return Future.value();
    final done = Completer<void>();
    _renewal = done.future;
    _nextRenewal?.cancel();
    _renew(after, () {
      _renewal = null;
      done.complete();
    });
    return done.future;
  }

  Future<void> _renew(int? after, void Function() then) async {
    final turn = _turn;
    String? token;
    try {
      token = await _settings.login.token(after: after);
    } catch (e) {
      _report('unauthenticated', 'the token function has failed: $e');
    }
    if (turn != _turn) return;
    _callsAtToken = _settings.login.calls;
    if (token != null) return _auth(token, then);
    _renewLater(null);
    then();
  }

  void _renewLater(Duration? wait) => _nextRenewal = Timer(wait ?? const Duration(seconds: 5), renew);

  void _report(String code, String message) => _settings.report(TidewireException(code, message));

  void _start([int? tokenAfter]) {
    if (_timer == null && _nodeWait?.isActive != true && !_isPaused && riders.isNotEmpty) _connect(tokenAfter);
  }

  Future<void> _connect(int? tokenAfter) async {
    final turn = _turn;
    _maxSilence = Login.patience + _patience;
    _watch();
    int? closeCode;
    TidewireException? refusal;
    try {
      // First the token: a node does not wait long for it.
      final token = await _settings.login
          .token(after: tokenAfter)
          .catchError((Object e) => throw TidewireException('connection', 'the token function has failed: $e'));
      if (turn != _turn) return;
      _token = token;
      _callsAtToken = _settings.login.calls;
      _maxSilence = _patience;
      _watch();
      _url = _addresses.next();
      final socket = await _settings.transport.connect(_url, 'tidewire.v1.json');
      if (turn != _turn) return socket.close();
      _socket = socket;
      await for (final frame in socket.frames) {
        if (turn != _turn) return;
        lateness?.check();
        heardAt = clock();
        _handle(frame, parseOp(frame));
        if (turn != _turn) return;
        _watch();
      }
      closeCode = socket.closeCode;
    } catch (e) {
      if (turn != _turn) return;
      final error = e is TidewireException ? e : TidewireException('connection', '$e');
      _settings.report(error);
      if (error.code != 'connection') refusal = error;
    }
    if (turn != _turn) return;
    if (closeCode == 4001) {
      refusal = const TidewireException('unauthenticated', 'the token is missing, invalid, expired or revoked');
      _settings.report(refusal);
    }
    _fail(refusal, closeCode);
  }

  /// Drops a connection that has failed. If it never became ready, the riders hear of the node's [refusal].
  void _fail([TidewireException? refusal, int? closeCode]) {
    _hasFailed = !isReady;
    _refusal = isReady ? null : refusal;
    _drop(closeCode);
    if (_refusal case final refusal?) {
      isRefused = true;
      for (final rider in [...riders]) {
        rider.onDelayed(refusal);
      }
    }
  }

  void _watch() {
    _timer?.cancel();
    _timer = Timer(_maxSilence, () {
      _report('connection', 'no answer for ${_maxSilence.inSeconds} s');
      _closeToReconnect();
      _fail();
    });
  }

  /// Closes the socket so that the node keeps the presence keys until the client is back.
  void _closeToReconnect() {
    if (_socket case final Replaceable socket) {
      socket.closeToReconnect();
      _socket = null;
    }
  }

  /// Gives up the connection without waiting for its end, and plans the next one.
  void _drop([int? closeCode]) {
    _turn++;
    lateness?.stop();
    lateness = null;
    _socket?.close();
    _socket = null;
    for (final timer in [..._timers, _timer, _nextRenewal]) {
      timer?.cancel();
    }
    _answers.clear();
    if (_hasServed && !_ourFault.contains(closeCode)) _failures = 0;
    _earlierMs = connectedMs;
    isReady = false;
    _hasServed = false;
    _renewal = null;
    _user = null;

    final most = min(_settings.maxBackoff.inMilliseconds, 250 << min(_failures++, 16));
    final wait = Duration(milliseconds: random.nextInt(most + 1));
    if (_leastWait > Duration.zero) _nodeWait = Timer(_leastWait, _start);
    _leastWait = Duration.zero;
    _timer = null;
    if (!_isPaused) {
      _timer = Timer(wait, () {
        _timer = null;
        _start();
      });
      _backoff = _timer;
    }
    for (final rider in [...riders]) {
      rider.broke(closeCode);
    }
  }

  void _handle(String frame, Op op) {
    if (const {'live', 'acked', 'hb'}.contains(op['op'])) _hasServed = true;
    if (op['op'] == 'welcome') skew = null;
    if (op['now'] case final int now) _settings.onSkew(skew = now - clock().millisecondsSinceEpoch);
    _settings.warnings.addAll(op);
    if (op['id'] case final int id) return _answers.remove(id)?.call(op);
    switch (op['op']) {
      case 'welcome':
        _greet(op);
      case 'hb':
        lateness?.heartbeat(op);
      case 'expiring':
        renew();
      case 'bye':
        _leastWait = retryAfter(op) ?? Duration.zero;
        final named = (op['nodes'] as List<Object?>? ?? const []).take(16).map((url) => Uri.tryParse('$url')).nonNulls;
        // The client never moves away from TLS.
        _addresses.hints = [...named.where((url) => url.isScheme('wss') || url.isScheme(_url.scheme))];
      default:
        for (final rider in [...riders]) {
          rider.heard(frame, op);
        }
    }
  }

  void _tellLateness() {
    for (final rider in [...riders.whereType<FreshnessListener>()]) {
      rider.onFreshness();
    }
  }

  void _greet(Op op) {
    lateness ??= Lateness(_tellLateness);
    if (op case {'version': 1, 'heartbeat_ms': final int heartbeat, 'max_frame_bytes': final int most}) {
      maxFrameBytes = most;
      pipeline = Pipeline(isSupported: op['pipelining'] == true);
      _maxSilence = Duration(milliseconds: 2 * heartbeat.clamp(1000, 300000));
    } else {
      throw FormatException('$_url does not speak version 1 of the protocol');
    }
    if (_token case final token?) return _auth(token, _open);
    if (op['auth'] == 'required') throw const TidewireException('unauthenticated', 'the node needs a token: pass one');
    _settings.login.confirmNobody(hasCookie: (op['user'] ?? '') != '');
    _open();
  }

  void _auth(String token, void Function() then) {
    // With `user` the node refuses the token of somebody else, under whom it would write what is under way.
    ask({'op': 'auth', 'token': token, if (_user != null && _user != '') 'user': _user}, (answer) {
      final turn = _turn;
      if (answer['op'] == 'authed') {
        _token = token;
        _user = answer['user'] as String?;
        _settings.login.confirm(token, answer);
      } else {
        _authFailed(answer);
      }
      if (turn == _turn) then();
    });
  }

  void _authFailed(Op answer) {
    final error = TidewireException.from(answer);
    if (error.code == 'other_user') return _drop();
    _settings.report(error);
    if (isReady) return _renewLater(retryAfter(answer));
    _leastWait = retryAfter(answer) ?? Duration.zero;
    _fail(error);
  }

  void _open() {
    _earlierMs = connectedMs;
    _readyAt = uptimeMs();
    isReady = true;
    isRefused = false;
    _hasFailed = false;
    _refusal = null;
    for (final rider in [...riders]) {
      rider.opened();
    }
  }
}
