import 'exception.dart';
import 'list_cache.dart';
import 'outbox_entry.dart';
import 'publish.dart';
import 'user_store.dart';

/// These limit the number and the total size of the waiting entries. Refused entries are limited separately, by the
/// same values.
const maxEntries = 1000, maxEntryBytes = 32 << 20;

/// Persists outbox entries. Its methods must be called within a job of the [UserStore].
///
/// A waiting entry is stored in the item `out-ID`. A request that has been sent moves to `wait-ID`, which earlier
/// releases ignore. A refused entry moves to `back-ID`. If the store is too full for that, the refusal overwrites the
/// waiting item.
final class OutboxStore {
  OutboxStore(this.listCache);

  // An item counts as corrupt if reading it fails for this long while the store works.
  static const _unreadableTimeout = Duration(seconds: 5);

  ListCache listCache;
  final _failing = <String, Stopwatch>{}; // Each stopwatch measures how long an item has been failing.
  final waiting = <OutboxEntry>[];
  final refused = <OutboxEntry>[];
  var _number = 0; // This is the highest sequence number in an id.
  var isLoaded = false;
  var _possibleLosses = 0; // This counts the possible losses since the entries were last restored.

  UserStore get _userStore => listCache.userStore;

  /// Loads all entries or none, so that publishes keep their order. Only corrupt items are skipped.
  Future<void> load() async {
    if (isLoaded) return;
    final names = {...await _userStore.names()};
    final known = {...waiting.followedBy(refused).map((entry) => entry.id)};
    final found = <OutboxEntry>[];
    final broken = <String>[];
    final awaited = <String>[];
    final replaced = <String>[];
    for (final name in names.where((name) => outboxPrefixes.any(name.startsWith))) {
      final id = name.substring(name.indexOf('-') + 1);
      final items = [...outboxPrefixes.map((prefix) => '$prefix$id').where(names.contains)];
      final number = int.tryParse(id.split('-').first) ?? 0;
      if (number > _number) _number = number;
      if (known.contains(id) || _userStore.pendingDeletes.contains(name) || name != items.last) continue;
      try {
        final text = await _userStore.read(name);
        _failing.remove(name);
        if (text == null) continue;
        found.add(OutboxEntry.parse(text, prefix: outboxPrefixes.firstWhere(name.startsWith))..id = id);
        replaced.addAll(items..removeLast());
      } on FormatException {
        broken.add(name);
      } catch (_) {
        await _userStore.verify(); // This throws if the whole store fails, as on a locked phone.
        final failing = _failing[name] ??= Stopwatch()..start();
        (failing.elapsed < _unreadableTimeout ? awaited : broken).add(name);
      }
    }
    if (awaited.isNotEmpty) throw TidewireException('storage', 'cannot read ${awaited.first}, so publishes wait');
    isLoaded = true;
    replaced.forEach(_userStore.discard);
    for (final entry in found..sort(_byAge)) {
      _replaceRefused(entry);
      (entry.refusal == null ? waiting : refused).add(entry);
    }
    waiting.sort(_byAge);
    refused.sort(_byAge);
    for (final name in broken) {
      _userStore.report(
        TidewireException('storage', 'the publish $name cannot be read: it stays in the store, unsent'),
      );
    }
    if (_userStore.pendingDeletes.isNotEmpty) _userStore.runWithRetry(_userStore.flushDeletes);
  }

  static int _byAge(OutboxEntry a, OutboxEntry b) => a.id.compareTo(b.id);

  Future<void> add(OutboxEntry entry) async {
    await load().catchError((Object _) => load());
    _number++;
    entry.id = '${'$_number'.padLeft(12, '0')}-${randomId()}';
    // If this entry retries a refused one, the node must check that one's attempts for a duplicate.
    entry.tried = refused.where((old) => old.mid == entry.mid && old.subject == entry.subject).firstOrNull?.traceable;
    try {
      await save(entry);
    } catch (_) {
      // A failed write may have taken effect. Its item does not wait behind earlier deletions, because the next client
      // would send it.
      await _userStore.delete(entry.outName).catchError((Object _) => _userStore.discard(entry.outName));
      await _userStore.flushDeletes().catchError((Object _) {});
      rethrow;
    }
    waiting.add(entry);
    _replaceRefused(entry);
  }

  Future<void> save(OutboxEntry entry) async {
    if (entry.until == null) return _write(entry.outName, entry.text);
    await _write(entry.outNames.last, entry.text);
    if (!entry.isStoredAsSent) _userStore.discard(entry.outName);
    entry.isStoredAsSent = true;
  }

  Future<void> _write(String name, String text) async {
    await listCache.withEviction(() async {
      await _userStore.verify();
      await _userStore.write(name, text);
    });
    // If the store was wiped just before the write, the entry has no owner, and would be sent as whoever logs in next.
    await _userStore.verify().catchError((Object _) => _userStore.runWithRetry(restore));
  }

  /// Records that the store may have lost items, and schedules [restore].
  void notePossibleLoss() {
    _possibleLosses++;
    if (_possibleLosses == 1) _userStore.runWithRetry(restore);
  }

  /// Writes the entries that are missing from the store. If the store names its owner and [notePossibleLoss] was not
  /// called, none is missing.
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
    if (_possibleLosses != possibleLosses) {
      throw const TidewireException('storage', 'the store keeps losing what it is given');
    }
    _possibleLosses = 0;
  }

  void remove(OutboxEntry entry) {
    waiting.remove(entry);
    entry.outNames.forEach(_userStore.discard);
  }

  /// Deletes a waiting entry now. If that fails, the entry keeps waiting.
  Future<void> erase(OutboxEntry entry) async {
    try {
      await _userStore.delete(entry.outName).catchError((Object _) => _userStore.delete(entry.outName));
    } catch (_) {
      notePossibleLoss();
      rethrow;
    }
    waiting.remove(entry);
  }

  /// Stores the refusal of an entry, and moves the entry from [waiting] to [refused].
  Future<void> markRefused(OutboxEntry entry) async {
    try {
      await _write(entry.backName, entry.refusedText);
    } catch (_) {
      // The item exists, so the write did not fail for lack of space.
      if (await _userStore.read(entry.backName) != null) rethrow;
      entry.isInPlace = true;
      await _write(entry.backName, entry.refusedText);
    }
    waiting.remove(entry);
    entry.outNames.where((name) => name != entry.backName).forEach(_userStore.discard);
    if (!_userStore.exists) return;
    _replaceRefused(entry);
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
    _dropRefused((entry) => entry.mid == mid);
    await _userStore.flushDeletes();
  }

  void _replaceRefused(OutboxEntry by) => _dropRefused((old) => old.mid == by.mid && old.subject == by.subject);

  void _dropRefused(bool Function(OutboxEntry) matches) {
    for (final entry in [...refused.where(matches)]) {
      refused.remove(entry);
      _userStore.discard(entry.backName);
    }
  }
}
