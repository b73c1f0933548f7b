import 'dart:async';
import 'dart:convert';

import 'backoff.dart';
import 'exception.dart';
import 'identity.dart';
import 'login.dart';
import 'logouts.dart';
import 'outbox_entry.dart';
import 'quarantine.dart';
import 'store.dart';

/// The entry that has a store's format and owner.
const metaName = 'meta';

/// The first format had no number and no owner, and its entries are valid in this one.
const storeFormat = 2;

const otherUser = TidewireException(
  'other_user',
  'the store belongs to another user: give each user a store of their own, or call logout before the next one logs in',
);

/// The client's access to its store. Jobs run one after the other, and only they call the four functions.
///
/// 1. No job runs before the owner is known, or while another user is logged in.
/// 2. A job that was given before a change of the user cannot touch the store after it.
/// 3. Nothing is written before the store names its owner.
///
/// Without a store the jobs run all the same, and find nothing.
final class UserStore implements Store {
  UserStore(this._store, this._login, {required this.report, required this.onSwitch, required this.onClaim})
    : _last = afterLogout(_store);

  final Store? _store;
  final Login _login;
  final void Function(TidewireException) report;

  /// Is called when the user or the lock has changed.
  final void Function() onSwitch;

  /// Is called before `meta` is written, which would hide that the store has vanished.
  final void Function() onClaim;

  Future<void> _last;
  var _userGeneration = 0; // counts the calls of onSwitch
  var _jobGeneration = 0; // in which the running job was given
  var _isRead = false, _isClosed = false;
  Identity? _claimed; // whom `meta` names; null: there is none
  final _failed = <Future<void> Function()>{}; // jobs to repeat
  final _backoff = Backoff();
  Timer? _retryTimer;

  /// Entries that no longer count, in the order in which they must be deleted.
  final pendingDeletes = <String>{};

  /// Whom the store names, or else the first user.
  Identity owner = nobody;

  /// Somebody else than the owner is logged in.
  var isLocked = false;

  bool get exists => _store != null;

  /// Completes when all earlier jobs have.
  Future<void> get idle => _last;

  /// Runs [job] after the earlier ones. Fails with the code `storage` or `other_user`.
  Future<T> use<T>(Future<T> Function() job, {bool needsOwner = true}) {
    final generation = _userGeneration;
    final result = _last.then((_) async {
      try {
        _jobGeneration = generation;
        if (!_isRead && exists) await _readMeta(needsOwner);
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

  /// Like [use], but a failure is only reported, and gives null.
  Future<T?> attempt<T>(Future<T> Function() job) => use<T?>(job).catchError((Object _) => null);

  /// Repeats [job] until it succeeds, the user changes or the client is closed. Equal jobs are repeated as one.
  void runWithRetry(Future<void> Function() job) {
    if (_isClosed) return;
    final generation = _userGeneration;
    use(job).then(
      (_) {
        _failed.remove(job);
        if (_failed.isEmpty) _backoff.reset();
      },
      onError: (Object _) {
        if (generation != _userGeneration || isLocked || _isClosed) return;
        _failed.add(job);
        _retryTimer ??= Timer(_backoff.next(), retryFailed);
      },
    );
  }

  /// Repeats the failed jobs now.
  void retryFailed() {
    _retryTimer?.cancel();
    _retryTimer = null;
    _failed.forEach(runWithRetry);
  }

  /// Gives the failed jobs a last try, and completes when no job is left.
  Future<void> close() async {
    retryFailed();
    await idle; // these jobs may give others
    _isClosed = true;
    _retryTimer?.cancel();
    await idle;
  }

  Future<void> _readMeta(bool needsOwner) async {
    try {
      final text = await _store!.read(metaName).catchError((Object _) => _store.read(metaName));
      if (text != null) _claimed = _parseMeta(text);
    } on FormatException {
      if (!needsOwner) return;
      await quarantine(_store!);
      await _store.delete(metaName);
      report(
        const TidewireException('storage', 'the store has lost its owner: its publishes stay unsent in unowned-*'),
      );
    }
    if (_claimed case final claimed? when claimed != nobody) {
      await _login.firstLook();
      owner = claimed;
    }
    _isRead = true;
    checkOwner(isOther: false);
  }

  static Identity _parseMeta(String text) {
    final meta = jsonDecode(text);
    if (meta case {'format': final int format}) {
      if (format > storeFormat) {
        throw TidewireException('storage', 'the store has the format $format of a later release: update the app');
      }
      if ((meta['user'], meta['sub']) case (final String? user, final String? sub)) return (user: user, sub: sub);
    }
    throw const FormatException('no format and owner');
  }

  /// Compares the current user with the owner. [isOther] says that the user has just changed.
  void checkOwner({required bool isOther}) {
    final wasLocked = isLocked;
    final isOwner = owner.mayBe(_login.current);
    if (exists && isOwner) owner = owner.merge(_login.current);
    isLocked = _isRead && !isOwner;
    if (isOther || isLocked != wasLocked) {
      _userGeneration++;
      _failed.clear();
      if (isLocked) report(otherUser);
      onSwitch();
    }
    if (_isRead && !isLocked && owner != (_claimed ?? nobody)) runWithRetry(_claim);
  }

  void _check() {
    if (isLocked || _jobGeneration != _userGeneration) throw otherUser;
  }

  Future<void> _claim() async {
    while (exists && _claimed != owner) {
      _check();
      final named = owner;
      onClaim();
      await _store!.write(metaName, jsonEncode({'format': storeFormat, 'user': named.user, 'sub': named.sub}));
      _claimed = named;
    }
  }

  /// Makes sure that the store names its owner, also if it has vanished.
  Future<void> verify() async {
    if (await read(metaName) == null) _claimed = null;
    await _claim();
  }

  /// Deletes an entry as soon as the store lets it.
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

  /// Deletes everything. Whatever a kill leaves of it still has its owner, and no refused publish waits again.
  Future<void> wipe() => use(needsOwner: false, () async {
    if (!owner.mayBe(await _namedNow())) throw otherUser; // the next client may have the store by now
    final all = await names();
    for (final name in {for (final prefix in outboxPrefixes) ...all.where((name) => name.startsWith(prefix)), ...all}) {
      if (name != metaName) await delete(name);
    }
    await delete(metaName);
  });

  Future<Identity> _namedNow() async {
    try {
      return _parseMeta(await read(metaName) ?? '');
    } on FormatException {
      return nobody;
    }
  }

  /// Returns what the store has after all earlier jobs, whoever is logged in; null if it fails.
  Future<Set<String>?> namesDespiteLock() => despiteLock((store) async => {...?await store?.names()});

  /// Runs [job] after the earlier ones, whoever is logged in. A failure gives null.
  Future<T?> despiteLock<T>(Future<T> Function(Store?) job) {
    final result = _last.then<T?>((_) => job(_store)).catchError((Object _) => null);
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
