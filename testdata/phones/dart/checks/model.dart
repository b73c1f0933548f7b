/// A model of the lifecycle, the login, the outbox, requests under a quota, and a hold. Its seed decides the steps, and
/// when each frame and each write arrives.
library;

import 'dart:async';
import 'dart:io';
import 'dart:math';

import 'package:tidewire/tidewire.dart';

import 'cluster.dart';
import 'fakes.dart';
import 'virtual_time.dart';

Future<void> runModels() async {
  final seeds = (Platform.environment['TIDEWIRE_TEST_DART_SEEDS'] ?? '1-40').split('-').map(int.parse);
  for (var seed = seeds.first; seed <= seeds.last; seed++) {
    Future<List<String>> run() => VirtualTime.run(seed, (time) => _Model(seed, time).run());
    final story = await run();
    if (seed == seeds.first || seed % 10 == 0) expect(await run(), story, 'the second run of seed $seed');
  }
}

final class _SlowStore extends MemoryStore {
  _SlowStore(this._delay);

  final Future<void> Function() _delay;

  @override
  Future<void> write(String name, String text) => _delay().then((_) => super.write(name, text));

  @override
  Future<void> delete(String name) => _delay().then((_) => super.delete(name));
}

enum _Token { works, isSlow, hangs, fails, isNull }

final class _Model {
  _Model(this._seed, this._time) : _random = Random(_seed);

  // A pause takes 700 ms after a release and five seconds for sending. The rest is for the store.
  static const _longestPause = 7000;

  final int _seed;
  final VirtualTime _time;
  final Random _random;
  final _story = <String>[];
  late final _cluster = Cluster(_random, _log)..hasPipelining = _seed.isEven;
  late final _store = _SlowStore(_cluster.delay);
  final _owed = <String>{}; // These publishes were shown as pending.
  var _published = 0;
  var _token = _Token.works;
  final _requests = <String, String?>{}; // The value is the request on which one depends.

  // These end with the app's process.
  late Zone _process;
  late Tidewire _client;
  final _handles = <KeepConnected>[];
  final _pauses = <Future<void>, int>{}; // These calls have not ended. The value is when each began.
  int? _pausedAt;
  var _isLive = false, _pending = 0;
  var _hasList = false;
  var _waiting = <String>{}; // These requests are pending.
  Hold? _hold;
  String? _held;

  void _log(String line) => _story.add('${_time.now} $line');

  void _check(bool isRight, String what) {
    if (!isRight) throw StateError('${_story.join('\n')}\n$what\nagain: TIDEWIRE_TEST_DART_SEEDS=$_seed');
  }

  T _oneOf<T>(List<T> choices) => choices[_random.nextInt(choices.length)];

  Future<List<String>> run() async {
    final steps = <(String, FutureOr<void> Function())>[
      for (var i = 0; i < 3; i++) ('publish', _publish),
      ('several publishes', _publishSeveral),
      ('requests', _requestSome),
      ('the quota changes', () => _log('${_cluster.quota = _oneOf([1, 2, 3, 6, 100])}')),
      ('the hold changes', _changeHold),
      ('keep', _keep),
      for (var i = 0; i < 2; i++) ('release', _release),
      ('pause', () => _notePause(_client.pause())),
      ('resume', _resume),
      ('networkChanged', () => _client.networkChanged()),
      ('the token changes', () => _log('${_token = _oneOf(_Token.values)}')),
      ('the store changes', () => _log('full: ${_store.isFull = _random.nextBool()}')),
      ('the network changes', () => _log('reachable: ${_cluster.isReachable = _random.nextBool()}')),
      ('a connection breaks', () => _cluster.sockets.firstOrNull?.close()),
      ('a connection dies', () => _cluster.sockets.firstOrNull?.isDead = true),
      ('the app is killed', _restart),
      ('everything heals', _heal),
    ];
    final outside = Zone.current;
    _process = _time.fork()..run(_launch);
    await _time.pass(0);
    for (var i = 0; i < 80; i++) {
      final (name, take) = _oneOf(steps);
      _log(name);
      await (take == _restart || take == _heal ? outside : _process).run(take);
      await _time.pass(_oneOf([0, 0, 10, 50, 300, 690, 2000, 8000, 70000]));
      _check(_pauses.values.every((begun) => _time.now - begun < _longestPause), 'a pause does not end');
      for (final MapEntry(key: mid, value: after) in _requests.entries) {
        final isEarly = _cluster.requests.contains(mid) && _waiting.contains(after) && !_cluster.hasReply(after!);
        _check(!isEarly, '$mid has not waited for $after');
      }
      if (_pausedAt case final at? when _time.now - at > _longestPause) {
        _check(_cluster.sockets.isEmpty, 'a paused app is connected');
      }
    }
    await _heal();
    await _finishRequests();
    _check(_client.nodeTime! >= 5000000 && _client.nodeTime! <= 5000000 + _time.now, "the node's time is wrong");
    return _story;
  }

  void _launch() {
    _client = _cluster.client(store: _store, token: _fetchToken);
    _client.replies.listen((reply) => _log('${reply.request.mid} has ended: ${reply.error}'));
    _client.pending.listen((all) {
      final publishes = all.where((publish) => publish.state == null);
      _pending = publishes.length;
      _owed.addAll(publishes.map((publish) => publish.mid));
      _waiting = {...all.where((publish) => publish.state != null).map((request) => request.mid)};
    });
    // Without a list, only the outbox makes the client ask for a token again.
    _hasList = _random.nextInt(3) > 0;
    if (!_hasList) return;
    _client.list('/orders/*', store: false).listen((snapshot) => _log('live: ${_isLive = snapshot.isLive}'));
  }

  /// The backend answers a `quick` request at once, and a `slow` one only at the end.
  Future<String> _request(String pace, int seconds, {String? after}) {
    final mid = 'r${_requests.length}';
    _requests[mid] = after;
    return _client
        .request('/commands/$mid', text: pace, mid: mid, after: after, replyWithin: Duration(seconds: seconds))
        .then((_) => 'replied')
        .onError<TidewireException>((error, _) => error.code);
  }

  void _requestSome() {
    for (var left = _oneOf([1, 2, 6]); left > 0; left--) {
      _request(_oneOf(['quick', 'slow']), _oneOf([5, 60]), after: _oneOf([null, _requests.keys.lastOrNull]));
    }
  }

  void _changeHold() {
    _hold?.close();
    _held = _oneOf([null, 'here', 'away']);
    _hold = _held == null ? null : _client.hold('/presence/anna', text: _held);
  }

  Future<void> _eventually(String what, bool Function() isDone, {int ms = 120000}) async {
    await _time.pass(ms, until: isDone);
    _check(isDone(), 'never: $what; $_waiting wait');
  }

  /// Requests end in their time even without a free subscription, and leave the app its share of the quota.
  Future<void> _finishRequests() async {
    _cluster.quota = _oneOf([0, 2]);
    _process.run(_requestSome);
    await _time.pass(1000);
    await _eventually('all requests end', () => _waiting.isEmpty, ms: 1000000);

    _cluster.quota = _oneOf([3, 6, 12]);
    final ends = <String>[];
    void ask(String pace, int seconds) => _process.run(() => _request(pace, seconds).then(ends.add));
    for (var i = 0; i < 12; i++) {
      ask('slow', 86400);
    }
    await _time.pass(_oneOf([3000, 100000]));
    var isLive = false;
    _process.run(() => _client.list('/more/*', store: false).listen((snapshot) => isLive = snapshot.isLive));
    ask('quick', 60);
    await _eventually('a list and a reply beside slow requests', () => isLive && '$ends' == '[replied]');
    _cluster.requests.forEach(_cluster.reply);
    await _eventually('all replies', () => ends.where((end) => end == 'replied').length == 13);
  }

  void _restart() {
    _time.kill(_process);
    _cluster.sockets.clear();
    _handles.clear();
    _pauses.clear();
    _pausedAt = null;
    _isLive = false;
    _hold = null;
    _held = null;
    _process = _time.fork()..run(_launch);
  }

  Future<String?> _fetchToken() {
    _log('token: $_token');
    return switch (_token) {
      _Token.works => Future.value('t'),
      _Token.isSlow => Future.delayed(const Duration(seconds: 9), () => 't'),
      _Token.hangs => Completer<String?>().future,
      _Token.fails => Future.error(StateError('no token')),
      _Token.isNull => Future.value(),
    };
  }

  void _publish() => _client.publish('/notes', text: 'note', mid: '${++_published}').ignore();

  void _publishSeveral() {
    for (var left = _oneOf([3, 20]); left > 0; left--) {
      _publish();
    }
  }

  void _keep() {
    final before = _story.length;
    final wasConnected = _isLive && _pausedAt == null;
    _handles.add(_client.keepConnected());
    _pausedAt = null;
    _check(!wasConnected || _story.length == before, 'a handle has cost a token or a connection');
  }

  void _resume() {
    _client.resume();
    _pausedAt = null;
  }

  void _release() {
    if (_handles.isEmpty) _keep();
    final handle = _handles.removeAt(_random.nextInt(_handles.length));
    _notePause(handle.release());
    handle.release();
  }

  void _notePause(Future<void> call) {
    if (_handles.isEmpty) _pausedAt = _time.now;
    _pauses[call] = _time.now;
    call.then((_) => _pauses.remove(call));
  }

  /// Ends all faults. With a call of networkChanged the client must catch up before any of its timeouts.
  Future<void> _heal() async {
    _token = _Token.works;
    _store.isFull = false;
    _cluster.quota = 100;
    _cluster.isReachable = true;
    if (_pausedAt != null) _process.run(_keep);
    final tellsOfNetwork = _random.nextBool();
    await _time.pass(_oneOf([0, 5100]));
    if (tellsOfNetwork) _process.run(_client.networkChanged);
    bool isHeld() => _cluster.sockets.map((socket) => socket.held).nonNulls.singleOrNull == _held;
    bool isDone() => _isLive == _hasList && _pending == 0 && isHeld() && _cluster.sockets.every((s) => !s.isDead);
    await _time.pass(tellsOfNetwork ? 31000 : 700000, until: isDone);
    _check(isDone(), 'live: $_isLive, held: ${isHeld()}, and $_pending publishes wait');
    _check(_cluster.written.containsAll(_owed), 'these are lost: ${_owed.difference(_cluster.written)}');
    final order = [..._cluster.written.map(int.parse)];
    _check('$order' == '${[...order]..sort()}', 'Kafka has $order');
  }
}
