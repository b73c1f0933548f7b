import 'exception.dart';
import 'list_cache.dart';
import 'outbox_entry.dart';
import 'publish.dart';
import 'user_store.dart';

/// The most publishes that may wait, and their most bytes. Refused ones have the same limits for themselves.
const maxEntries = 1000, maxEntryBytes = 32 << 20;

/// The publishes that the store has. Call its functions in a job of the shelf.
///
/// A publish waits in the entry `out-ID`. A request that is sent moves to `wait-ID`, which earlier releases do not send.
/// If there is an entry `back-ID`, it is refused. A full store has the refusal in the entry in which it waited instead.
final class OutboxStore {
  OutboxStore(this._listCache);

  static const _unreadableTimeout = Duration(seconds: 5); // with an entry that fails in a store that works

  final ListCache _listCache;
  final _failing = <String, Stopwatch>{}; // for how long each such entry has
  final waiting = <OutboxEntry>[];
  final refused = <OutboxEntry>[];
  var _number = 0; // the highest in an id
  var _isLoaded = false;
  var _possibleLosses = 0; // how often the store may have lost entries since it was last restored

  UserStore get _userStore => _listCache.userStore;

  /// Loads all publishes or none, so that none overtakes another.
  Future<void> load() async {
    if (_isLoaded) return;
    final names = {...await _userStore.names()};
    final found = <OutboxEntry>[];
    final broken = <String>[];
    final awaited = <String>[];
    final replaced = <String>[];
    for (final name in names.where((name) => outboxPrefixes.any(name.startsWith))) {
      final id = name.substring(name.indexOf('-') + 1);
      final items = [...outboxPrefixes.map((prefix) => '$prefix$id').where(names.contains)];
      final number = int.tryParse(id.split('-').first) ?? 0;
      if (number > _number) _number = number;
      if (_userStore.pendingDeletes.contains(name) || name != items.last) continue;
      try {
        final text = await _userStore.read(name);
        _failing.remove(name);
        if (text == null) continue;
        found.add(OutboxEntry.parse(text, prefix: outboxPrefixes.firstWhere(name.startsWith))..id = id);
        replaced.addAll(items..removeLast());
      } on FormatException {
        broken.add(name);
      } catch (_) {
        await _userStore.verify(); // it throws if the whole store fails, as on a locked phone
        final failing = _failing[name] ??= Stopwatch()..start();
        (failing.elapsed < _unreadableTimeout ? awaited : broken).add(name);
      }
    }
    if (awaited.isNotEmpty) throw TidewireException('storage', 'cannot read ${awaited.first}, so publishes wait');
    _isLoaded = true;
    replaced.forEach(_userStore.discard);
    for (final entry in found..sort(_byAge)) {
      _replaceRefused(entry.mid);
      (entry.refusal == null ? waiting : refused).add(entry);
    }
    for (final name in broken) {
      _userStore.report(TidewireException('storage', 'the publish $name cannot be read: it stays in the store, unsent'));
    }
    if (_userStore.pendingDeletes.isNotEmpty) _userStore.runWithRetry(_userStore.flushDeletes);
  }

  static int _byAge(OutboxEntry a, OutboxEntry b) => a.id.compareTo(b.id);

  Future<void> add(OutboxEntry entry) async {
    await load().catchError((Object _) => load());
    _number++;
    entry.id = '${'$_number'.padLeft(12, '0')}-${randomId()}';
    // The node must look for the attempts of the publish that this one repeats.
    entry.tried =
        refused.where((old) => old.mid == entry.mid && old.subject == entry.subject).firstOrNull?.traceable;
    try {
      await save(entry);
    } catch (_) {
      _userStore.discard(entry.outName); // a write that fails may have taken effect
      await _userStore.flushDeletes().catchError((Object _) {});
      rethrow;
    }
    waiting.add(entry);
    _replaceRefused(entry.mid);
  }

  Future<void> save(OutboxEntry entry) async {
    if (entry.until == null) return _write(entry.outName, entry.text);
    await _write(entry.outNames.last, entry.text);
    if (!entry.isStoredAsSent) _userStore.discard(entry.outName);
    entry.isStoredAsSent = true;
  }

  Future<void> _write(String name, String text) async {
    await _listCache.withEviction(() async {
      await _userStore.verify();
      await _userStore.write(name, text);
    });
    // If the store has vanished just before the write, the publish would go to whoever logs in next.
    await _userStore.verify().catchError((Object _) => _userStore.runWithRetry(restore));
  }

  /// Notes that the store may have lost entries.
  void notePossibleLoss() {
    _possibleLosses++;
    if (_possibleLosses == 1) _userStore.runWithRetry(restore);
  }

  /// Writes again what the store has lost. Without a [doubt], a store that names its owner has lost nothing.
  Future<void> restore() async {
    if (waiting.isNotEmpty || refused.isNotEmpty) await _userStore.verify();
    final possibleLosses = _possibleLosses;
    if (possibleLosses == 0) return;
    final names = {...await _userStore.names()};
    for (final entry in [...waiting.where((entry) => !names.contains(entry.outName))]) {
      await save(entry);
    }
    for (final entry in refused.where((entry) => !names.contains(entry.backName))) {
      await _write(entry.backName, entry.refusedText);
    }
    if (_possibleLosses != possibleLosses) throw const TidewireException('storage', 'the store keeps losing what it is given');
    _possibleLosses = 0;
  }

  void remove(OutboxEntry entry) {
    waiting.remove(entry);
    entry.outNames.forEach(_userStore.discard);
  }

  /// Deletes a waiting publish now. If that fails, it goes on waiting.
  Future<void> erase(OutboxEntry entry) async {
    try {
      await _userStore.delete(entry.outName).catchError((Object _) => _userStore.delete(entry.outName));
    } catch (_) {
      notePossibleLoss();
      rethrow;
    }
    waiting.remove(entry);
  }

  /// Moves a publish that has its refusal from [waiting] to [refused].
  Future<void> markRefused(OutboxEntry entry) async {
    try {
      await _write(entry.backName, entry.refusedText);
    } catch (_) {
      if (await _userStore.read(entry.backName) != null) rethrow; // the store does not lack room for this entry
      entry.isInPlace = true;
      await _write(entry.backName, entry.refusedText);
    }
    waiting.remove(entry);
    entry.outNames.where((name) => name != entry.backName).forEach(_userStore.discard);
    if (!_userStore.exists) return;
    _replaceRefused(entry.mid);
    refused
      ..add(entry)
      ..sort(_byAge);
    while (refused.length > maxEntries || sizeOf(refused) > maxEntryBytes) {
      final oldest = refused.removeAt(0);
      _userStore.discard(oldest.backName);
      _userStore.report(
        oldest.failure(oldest.refusal!.code, 'too many publishes are refused, so this one is dropped: call dismiss'),
      );
    }
  }

  Future<void> dismiss(String mid) async {
    await load();
    _replaceRefused(mid);
    await _userStore.flushDeletes();
  }

  void _replaceRefused(String mid) {
    for (final entry in [...refused.where((entry) => entry.mid == mid)]) {
      refused.remove(entry);
      _userStore.discard(entry.backName);
    }
  }
}
