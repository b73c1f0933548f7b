import 'dart:async';
import 'dart:convert';

import 'backoff.dart';
import 'exception.dart';
import 'identity.dart';
import 'keyless_move.dart';
import 'login.dart';
import 'logouts.dart';
import 'outbox_entry.dart';
import 'store.dart';
import 'store_part.dart';

/// The item with this name holds the store's format and its owner.
const metaName = 'meta';

/// This release writes format 2. Format 1 had no number and no owner, and its items are still valid.
const storeFormat = 2;

const otherUser = TidewireException(
  'other_user',
  "the token names another user: make a client for each user, with the user's id as storeKey",
);

const newerFormat = TidewireException('storage', 'the store has the format of a later release: update the app');

const _keylessStays = TidewireException(
  'storage',
  "data that was stored without a storeKey stays, because no node has said whether it is this user's",
);

Identity parseMeta(String text) {
  final meta = jsonDecode(text);
  if (meta case {'format': final int format}) {
    if (format > storeFormat) throw newerFormat;
    final fields = (meta['user'], meta['claim'], meta['sub'], meta['claims']);
    if (fields case (final String? user, final String? claim, final String? sub, final Map<String, Object?>? all)) {
      return (user: user, claim: claim, sub: sub, claims: all == null ? null : jsonEncode(all));
    }
  }
  throw const FormatException('no format and owner');
}

String metaOf(Identity owner) {
  final meta = {'format': storeFormat, 'user': owner.user, 'claim': owner.claim, 'sub': owner.sub};
  return jsonEncode({...meta, 'claims': jsonDecode(owner.claims ?? 'null')});
}

/// Serializes all access to one [StorePart], and keeps other users out of it. Jobs run one at a time, and only jobs
/// may call the four methods of [Store].
///
/// 1. A job runs only after the owner has been read. It fails if the store is locked, which means that the current user
///    is not the owner.
/// 2. A job that was queued before the user changed cannot access the store afterwards. The outbox's jobs go on while
///    the client [awaitsNode].
/// 3. An item is written only after the store names its owner.
///
/// Without a store the jobs still run, and find no items.
final class UserStore implements Store {
  UserStore(
    this._part,
    this._login, {
    required this.report,
    required this.onSwitch,
    required this.onLock,
    required this.onClaim,
    required this.onReload,
  }) : _last = afterLogout(_part?.store),
       _store = _part,
       _move = _part == null ? null : KeylessMove(_part, _login, report);

  final StorePart? _part;
  final KeylessMove? _move;
  Store? _store; // It is the part, until the client stops using that.
  final Login _login;
  final void Function(TidewireException) report;

  /// It is called when the user seems to have changed, or the store was hidden or shown.
  final void Function({required bool mustReconnect}) onSwitch;

  /// It is called when the store was locked or unlocked, or the publishes are no longer the user's.
  final void Function() onLock;

  /// It is called before `meta` is written. A missing `meta` reveals a wiped store, and the write removes that sign.
  final void Function() onClaim;

  /// It is called when older items are about to move into the store, or the client has stopped using it.
  final void Function() onReload;

  Future<void> _last;
  var _userGeneration = 0; // This counter rises with each call of onSwitch.
  var _lockGeneration = 0; // This counter rises with each call of onLock.
  var _isJobDenied = () => false; // It says whether the running job has lost its access.
  var _isRead = false, _isClosed = false;
  Identity? _claimed; // The item `meta` names this owner. It is null if there is no such item.
  final _failed = <Future<void> Function(), bool>{}; // These jobs will be retried, each with its `forLists`.
  final _backoff = Backoff();
  Timer? _retryTimer;

  /// These items are obsolete, and must be deleted in this order.
  final pendingDeletes = <String>{};

  /// The owner is the user whom the store names, or else the first one seen. Without a store a node changes it.
  Identity owner = nobody;

  /// The current user is not the owner.
  var isLocked = false;

  /// The token has stopped matching the owner, and no node has answered since. No connection is ready meanwhile.
  var awaitsNode = false;

  bool get isHidden => isLocked || awaitsNode;

  /// Only a node can tell whether the data that was stored without a key is this user's.
  bool get awaitsMove => _move?.isUndecided(owner) ?? false;

  bool get exists => _store != null;

  /// Completes when all earlier jobs have finished.
  Future<void> get idle => _last;

  /// Runs [job] after the earlier ones. Fails with the code `storage` or `other_user`.
  Future<T> use<T>(Future<T> Function() job, {bool forLists = false}) {
    final isDenied = _denial(forLists);
    final result = _last.then((_) async {
      try {
        _isJobDenied = isDenied;
        if (!_isRead && exists) await _readMeta();
        if (_move?.isDue ?? false) await _move!.run();
        _check();
        return await job();
      } catch (e) {
        if (e == otherUser) rethrow;
        final error = TidewireException('storage', e is TidewireException ? e.message : '$e');
        report(error);
        throw error;
      }
    });
    _last = result.then((_) {}, onError: (Object _) {});
    return result;
  }

  /// Returns a function that says whether a job which is queued now has lost its access.
  bool Function() _denial(bool forLists) {
    final (user, lock) = (_userGeneration, _lockGeneration);
    return () => forLists ? isHidden || user != _userGeneration : isLocked || lock != _lockGeneration;
  }

  /// Works like [use], but a failure is only reported, and the result is then null.
  Future<T?> attempt<T>(Future<T> Function() job, {bool forLists = false}) =>
      use<T?>(job, forLists: forLists).catchError((Object _) => null);

  /// Retries [job] until it succeeds, the user changes or the client is closed. Equal jobs share their retries.
  void runWithRetry(Future<void> Function() job, {bool forLists = false}) {
    if (_isClosed) return;
    final isDenied = _denial(forLists);
    use(job, forLists: forLists).then(
      (_) {
        _failed.remove(job);
        if (_failed.isEmpty) _backoff.reset();
      },
      onError: (Object _) {
        if (isDenied() || _isClosed) return;
        _failed[job] = forLists;
        _retryTimer ??= Timer(_backoff.next(), retryFailed);
      },
    );
  }

  /// Retries the failed jobs now.
  void retryFailed() {
    _retryTimer?.cancel();
    _retryTimer = null;
    _failed.forEach((job, forLists) => runWithRetry(job, forLists: forLists));
  }

  /// Retries the failed jobs one last time, and completes when no job is left.
  Future<void> close() async {
    retryFailed();
    await idle; // These jobs may queue further ones.
    _isClosed = true;
    _retryTimer?.cancel();
    await idle;
  }

  Future<void> _readMeta() async {
    if (!await _move!.run()) return leaveIfKeyless();
    try {
      final text = await _part!.read(metaName).catchError((Object _) => _part.read(metaName));
      if (text != null) _claimed = parseMeta(text);
    } on FormatException {
      await _part!.delete(metaName); // The key still says whose store this is.
    }
    if (_claimed case final claimed? when claimed != nobody && !await _isReplaceable(claimed)) {
      await _login.firstLook();
      owner = claimed;
      _login.inheritClaim(owner);
    }
    _isRead = true;
    checkOwner(isOther: false, isFinal: true);
  }

  /// Returns whether the part is empty apart from an owner whom neither the key nor a node has confirmed. The app may
  /// have had the previous user's token for one start, which must not lock the key's user out for good.
  Future<bool> _isReplaceable(Identity stored) async {
    if (stored.user != null || stored.sub == _part!.key) return false;
    final all = await _part.names().catchError((Object _) => _part.names());
    return all.every((name) => name == metaName);
  }

  /// Compares the current user with the owner, and hides, locks or unlocks the store. [isOther] says that the user
  /// seems to have just changed.
  void checkOwner({required bool isOther, required bool isFinal}) {
    final (wasLocked, wasAwaiting, current) = (isLocked, awaitsNode, _login.current);
    final isOwner = owner.mayBe(current);
    // A client that has had only one token has nothing of the owner's to hold back.
    final hasServedOwner = !wasLocked && (_isRead || !exists) && !_login.isSteady;
    awaitsNode = !isOwner && !isFinal && hasServedOwner;
    isLocked = _isRead && !isOwner && !awaitsNode;
    final isNewOwner = !exists && !isOwner && !awaitsNode;
    if (isNewOwner) owner = current;
    if (isOwner) owner = exists ? owner.merge(current) : owner.followedBy(current);
    final isLockChanged = isLocked != wasLocked || isNewOwner || (isOther && exists && !_isRead);
    if (isLockChanged) {
      _lockGeneration++;
      _failed.clear();
    }
    if (isOther || isNewOwner || isHidden != (wasLocked || wasAwaiting)) {
      _userGeneration++;
      _failed.removeWhere((_, forLists) => forLists);
      if (exists && isHidden) report(otherUser);
      onSwitch(mustReconnect: isOther || !wasAwaiting);
    }
    if (isLockChanged) onLock();
    if (_isRead && !isLocked && owner != (_claimed ?? nobody)) runWithRetry(_claim);
    if (_isRead && !isHidden && (_move?.plan(owner) ?? false)) onReload();
  }

  /// Stops using a store without a key, because somebody has logged in, and its items may be anybody's.
  void leaveIfKeyless() {
    if (!exists || _part!.key != null) return;
    _store = null;
    report(const TidewireException('storage', needsKey));
    onReload();
  }

  void _check() {
    if (_isJobDenied()) throw otherUser;
  }

  Future<void> _claim() async {
    while (exists && _claimed != owner) {
      _check();
      final named = owner;
      onClaim();
      await _store!.write(metaName, metaOf(named));
      _claimed = named;
    }
  }

  /// Makes sure that the store names its owner, even if it was wiped.
  Future<void> verify() async {
    if (await read(metaName) == null) _claimed = null;
    await _claim();
  }

  /// Deletes an item, and retries if the store fails.
  void discard(String name) {
    pendingDeletes.add(name);
    runWithRetry(flushDeletes);
  }

  Future<void> flushDeletes() async {
    for (final name in [...pendingDeletes]) {
      await delete(name);
      pendingDeletes.remove(name);
    }
  }

  /// Deletes all items. The order ensures that, if the process is killed midway, no publish is left without its owner
  /// and no refused publish is sent again. Fails afterwards if keyless data stays that may be this user's.
  Future<void> wipe() => use(forLists: exists, () async {
    final all = await names();
    for (final name in {for (final prefix in outboxPrefixes) ...all.where((name) => name.startsWith(prefix)), ...all}) {
      if (name != metaName) await delete(name);
    }
    await delete(metaName);
    if (await _move?.discard(owner) ?? false) throw _keylessStays;
  });

  /// Returns the names of all items after the earlier jobs, even if the store is locked. Returns null if the store
  /// fails.
  Future<Set<String>?> namesDespiteLock() => despiteLock((_) async => {...?await _store?.names()});

  /// Runs [job] after the earlier ones, even if the store is locked. The result is null if it fails.
  Future<T?> despiteLock<T>(Future<T> Function(Store?) job) {
    final result = _last.then<T?>((_) => job(_part)).catchError((Object _) => null);
    _last = result;
    return result;
  }

  @override
  Future<List<String>> names() async {
    _check();
    return await _store?.names() ?? [];
  }

  @override
  Future<String?> read(String name) async {
    _check();
    return _store?.read(name);
  }

  @override
  Future<void> write(String name, String text) async {
    await _claim();
    _check();
    await _store?.write(name, text);
  }

  @override
  Future<void> delete(String name) async {
    _check();
    await _store?.delete(name);
  }
}
