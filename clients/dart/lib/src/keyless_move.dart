import 'dart:async';

import 'exception.dart';
import 'identity.dart';
import 'keyless_verdict.dart';
import 'login.dart';
import 'outbox_entry.dart';
import 'store.dart';
import 'store_part.dart';
import 'stored_list.dart';
import 'user_store.dart';

/// Moves what was stored without a key into the part of its owner's key.
///
/// 1. The item [_marker] is written first and deleted last. While it exists, only its key continues, so a crash loses
///    nothing. It also keeps the [KeylessVerdict], which the move itself would change.
/// 2. Each item is copied before it is deleted, and no copy replaces an item of the key.
/// 3. The store is not used until the move has ended, because a copy must not be sent while its original exists.
final class KeylessMove {
  KeylessMove(this._part, this._login, this._report) : _keyless = StorePart(_part.store, null);

  // This item of the keyless part has the tag of the key to which that part is being moved, and the verdict.
  static const _marker = 'moving';
  // The id of a moved outbox entry begins with this, so that it sorts before the key's own entries and equals none.
  static const _moved = '000000000000-';
  // Clients with different keys may share a store, and only one of them may take the items.
  static Completer<void>? _running;

  final StorePart _part, _keyless;
  final Login _login;
  final void Function(TidewireException) _report;
  final _failing = <String, Stopwatch>{}; // Each stopwatch measures how long an item has been failing.
  Identity? _waiting; // The keyless part has this owner, and nothing has shown yet who that is.
  Identity? _due; // This user has been shown to be that owner.
  bool? _wasInUse; // The key's part may have sent publishes before this client opened it.

  bool get isDue => _due != null;

  /// Moves what belongs to the user. Returns false if the client has no key, and the keyless part is a user's.
  Future<bool> run() async {
    if (_part.key == null) return _isUnowned();
    if ((await _items()).isNotEmpty) {
      await _login.firstLook();
      while (_running != null) {
        await _running!.future;
      }
      final turn = _running = Completer();
      try {
        _waiting = await _move(_due ?? _login.current);
      } finally {
        _running = null;
        turn.complete();
      }
    }
    _due = null;
    return true;
  }

  /// Returns whether only a node can tell if the keyless part is this user's.
  bool isUndecided(Identity partOwner) =>
      _waiting != null && _belongsToKey(_waiting!, _login.current, partOwner) == null;

  /// Deletes what a move to this key has left, for a logout. Returns whether items stay that may be this user's.
  Future<bool> discard(Identity partOwner) async {
    if (_part.key == null) return false;
    final names = await _items();
    if (!names.contains(_marker)) return names.any((name) => name != metaName) && isUndecided(partOwner);
    if (_verdictIn(await _read(_marker)) == null) return false;
    // Waiting items go first and the marker last, so that a crash revives no publish and leaves none to another key.
    final waiting = names.where((name) => name.startsWith('out-'));
    await Future.forEach({...waiting, ...names.where((name) => name != _marker), _marker}, _delete);
    return false;
  }

  /// Returns whether the user has just been shown to be the owner. Then [run] moves the items.
  bool plan(Identity partOwner) {
    if (_waiting == null || _belongsToKey(_waiting!, _login.current, partOwner) != true) return false;
    _waiting = null;
    _due = _login.current;
    return true;
  }

  Future<bool> _isUnowned() async {
    if (await _read(_marker) != null) return false;
    try {
      final text = await _read(metaName);
      return text == null || parseMeta(text).isBlank;
    } on FormatException {
      await _quarantine();
      return true;
    }
  }

  /// Frees a keyless part whose owner is corrupt. It deletes the lists, and renames the publishes to `unowned-*`, where
  /// no client sends or shows them.
  Future<void> _quarantine() async {
    final names = await _items();
    await Future.forEach(names.where((name) => listOf(name) != null), _delete);
    for (final name in names.where((name) => outboxPrefixes.any(name.startsWith))) {
      if (await _read(name) case final text?) await _keyless.write('unowned-$name', text);
      await _delete(name);
    }
    await _delete(metaName);
    _report(const TidewireException('storage', 'the store has lost its owner: its publishes stay unsent in unowned-*'));
  }

  /// Returns the owner of the keyless part if a later token or answer could still start the move.
  Future<Identity?> _move(Identity user) async {
    final marker = await _read(_marker), owner = await _ownerOf(_keyless);
    final begun = _verdictIn(marker);
    if (owner == null || (marker != null && begun == null)) return null;
    final present = {...await _twice(_part.names)};
    final partOwner = await _ownerOf(_part) ?? nobody;
    final hasOwner = owner.user != null || owner.digests.isNotEmpty;
    // A part that has never reached a node has sent nothing, but only a cluster that names its users shows that.
    final wasInUse = _wasInUse ??= present.isNotEmpty && (partOwner.user != null || owner.user == null);
    var verdict = begun ?? (wasInUse ? KeylessVerdict.outdated : KeylessVerdict.send);
    // A move that has begun has copied any owner before it deleted the original.
    if (!hasOwner && (begun == null || partOwner.isBlank)) verdict = KeylessVerdict.ownerless;
    if (marker == null) {
      // Items without an owner go only to a new key, because a client without a login may go on writing them.
      if (!hasOwner && present.contains(metaName)) return null;
      if (hasOwner && _belongsToKey(owner, user, partOwner) != true) return owner;
    }
    if (verdict != begun) await _put(_keyless, _marker, _part.tag + verdict.suffix);
    if (hasOwner && partOwner.isBlank) await _put(_part, metaName, metaOf(owner));
    await _delete(metaName);
    final items = (await _items())..remove(_marker);
    final expected = {...present, ...items.map(_copyOf)};
    var isComplete = true;
    // The lists go last, because they are dropped if the store is full.
    for (final name in {...items.where((name) => listOf(name) == null), ...items}) {
      isComplete &= await _moveItem(name, verdict, present, expected);
    }
    if (isComplete) await _delete(_marker);
    return null;
  }

  /// Returns null if the marker is missing or another key's.
  KeylessVerdict? _verdictIn(String? marker) =>
      KeylessVerdict.values.where((verdict) => marker == _part.tag + verdict.suffix).firstOrNull;

  /// Returns null until the key or a node has shown the answer. A token can only rule the user out, because an app may
  /// still have the previous user's token when it already has the next one's key.
  bool? _belongsToKey(Identity owner, Identity user, Identity partOwner) {
    if (!owner.mayBe(user) || !owner.mayBe(partOwner)) return false;
    final id = owner.user ?? owner.sub;
    if (_part.key == id) return true;
    if (!_login.isConfirmed && !isDue) return null;
    if (user.user != null && (owner.user != null || user.user == id)) return true;
    final names = [owner.kept, user.kept, if (owner.user == null) owner.digests.keys].where((all) => all.isNotEmpty);
    return names.firstOrNull?.every((name) => owner.digests[name] == user.digests[name]) ?? false;
  }

  static String _copyOf(String name) => outboxPrefixes.any(name.startsWith) ? name.replaceFirst('-', '-$_moved') : name;

  /// Returns false if the item is damaged. It then stays with the marker, and the next client tries again.
  ///
  /// [present] has the names in the key's part before the move, and [expected] also those of all copies.
  Future<bool> _moveItem(String name, KeylessVerdict verdict, Set<String> present, Set<String> expected) async {
    final copy = _copyOf(name);
    final String? text;
    try {
      text = await _read(name);
    } catch (error) {
      final failing = _failing[name] ??= Stopwatch()..start();
      if (error is! FormatException && failing.elapsed < const Duration(seconds: 5)) rethrow;
      return false;
    }
    final refusal = text != null && name.startsWith('out-') ? verdict.refusalOf(text) : null;
    if (refusal != null) {
      final id = copy.substring('out-'.length);
      // A refusal or a sent request wins over the waiting item that a crash has left beside it.
      if (!expected.contains('back-$id') && !expected.contains('wait-$id')) await _put(_part, 'back-$id', refusal);
    } else if (text != null && !present.contains(copy)) {
      await _put(_part, copy, text);
    }
    await _delete(name);
    return true;
  }

  /// A full store gets room from the old lists, because those can be downloaded again.
  Future<void> _put(Store target, String name, String text) async {
    try {
      await _twice(() => target.write(name, text));
    } catch (_) {
      await Future.forEach((await _items()).where((item) => listOf(item) != null), _keyless.delete);
      if (listOf(name) == null) await target.write(name, text);
    }
  }

  /// Returns null if the owner is corrupt or of a newer format.
  Future<Identity?> _ownerOf(Store store) async {
    try {
      final text = await _twice(() => store.read(metaName));
      return text == null ? nobody : parseMeta(text);
    } catch (error) {
      if (error is FormatException || error == newerFormat) return null;
      rethrow;
    }
  }

  Future<String?> _read(String name) => _twice(() => _keyless.read(name));

  Future<void> _delete(String name) => _twice(() => _keyless.delete(name));

  Future<List<String>> _items() async {
    const prefixes = [...outboxPrefixes, 'list-', 'unowned-', metaName, _marker];
    return [...(await _twice(_keyless.names)).where((name) => prefixes.any(name.startsWith))]..sort();
  }

  /// Retries a call once without a delay, because a store may reopen a lost database connection by itself.
  static Future<T> _twice<T>(Future<T> Function() call) => Future.sync(call).catchError((Object _) => call());
}
