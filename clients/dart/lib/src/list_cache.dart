import 'fallback.dart';
import 'list_usage.dart';
import 'publish.dart';
import 'snapshot.dart';
import 'stored_list.dart';
import 'subject.dart';
import 'user_store.dart';

/// Caches lists in the store, and evicts them when space runs out. Except for [purge] and those that queue a job,
/// its methods must be called within a job of the [UserStore].
final class ListCache {
  ListCache(this.userStore);

  static const _maxLists = 500;

  final UserStore userStore;
  final _launch = randomId();
  final _usages = <String, ListUsage>{}; // The usages are cached by list name once they have been read.
  final _purges = <bool Function(Query)>[]; // No list is loaded or saved until these purges have succeeded.

  /// Queues a job of the lists, as [UserStore.attempt] does.
  Future<T?> attempt<T>(Future<T> Function() job) => userStore.attempt(job, forLists: true);

  /// Queues a job of the lists, as [UserStore.runWithRetry] does.
  void runWithRetry(Future<void> Function() job) => userStore.runWithRetry(job, forLists: true);

  /// Returns the stored list for a query, and marks it as unconfirmed until [recordUse] or [save] clears the mark.
  Future<({StoredList list, bool wasUnconfirmed})?> open(Query query) async {
    await _finishPurges();
    final list = await StoredList.read(userStore, query);
    if (list == null) return null;
    final wasUnconfirmed = (await _usage(list.name))?.isUnconfirmed ?? false;
    // A failed write is ignored, so that a full store still shows its lists.
    await recordUse(query, isOpen: true, isUnconfirmed: true).catchError((Object _) {});
    return (list: list, wasUnconfirmed: wasUnconfirmed);
  }

  /// Records a use of a list, if the list is stored.
  Future<void> recordUse(Query query, {required bool isOpen, bool? isUnconfirmed}) async {
    final name = storedName(query);
    final usage = _usages[name];
    if (usage == null) return;
    usage
      ..touch(_launch)
      ..isOpen = isOpen
      ..isUnconfirmed = isUnconfirmed ?? usage.isUnconfirmed;
    await userStore.write(ListUsage.nameOf(name), usage.text);
  }

  /// Saves a list, and returns whether the store has kept it.
  Future<bool> save(StoredList list) async {
    await _finishPurges();
    final usage = await _usage(list.name) ?? ListUsage(list.query);
    await withEviction(saving: list.name, () async {
      final items = await _items();
      _usages[list.name] = usage;
      if (!items.contains(metaName)) await userStore.verify();
      // A FileStore evicts by the stored ListUsage, so that must be written before the rows.
      if (!items.contains(ListUsage.nameOf(list.name)) || !usage.isOpen) await recordUse(list.query, isOpen: true);
      await list.write(userStore, items);
    });
    final items = await _items();
    if (!items.contains(metaName)) await userStore.verify();
    if (usage.isUnconfirmed) await recordUse(list.query, isOpen: true, isUnconfirmed: false);
    final excess = _listsIn(items).length - _maxLists;
    final victims = excess > 0 ? (await _inEvictionOrder(list.name)).take(excess) : <String>[];
    await Future.forEach(victims, _delete);
    return items.contains(list.name) && !victims.contains(list.name);
  }

  /// Tries [write] twice, and then once more after each list that it evicts. If the write is for the list named
  /// [saving], only lists with a lower eviction score are evicted.
  Future<void> withEviction(Future<void> Function() write, {String? saving}) async {
    Iterator<String>? victims;
    for (var attempt = 1; ; attempt++) {
      try {
        return await write();
      } catch (_) {
        if (attempt == 1) continue;
        victims ??= (await _inEvictionOrder(saving)).takeWhile((name) => name != saving).iterator;
        if (!victims.moveNext()) rethrow;
        await _delete(victims.current);
      }
    }
  }

  /// Returns fallback rows for [query] from the newest stored list that can answer it, if that is newer than [after].
  Future<Fallback?> findFallback(Query query, {required DateTime? after, required bool includeUnconfirmed}) async {
    await _finishPurges();
    Fallback? best;
    for (final name in _listsIn(await _items())) {
      final usage = await _usage(name);
      if (usage == null || usage.query.filter != query.filter || !covers(usage.query.subject, query.subject)) continue;
      if (usage.isUnconfirmed && usage.launch != _launch && !includeUnconfirmed) continue;
      final list = await StoredList.read(userStore, usage.query);
      final newest = best?.asOf ?? after;
      if (list == null || (newest != null && !list.rows.asOf!.isAfter(newest))) continue;
      best = Fallback.of(list, query) ?? best;
    }
    return best;
  }

  /// Deletes the lists for which [matches] returns true. If the store fails, the future fails, and the deletion is
  /// retried.
  Future<void> purge(bool Function(Query) matches) {
    if (userStore.isHidden) return Future.value();
    // The purge waits for the queued jobs, or a save that was queued earlier could bring the list back.
    userStore.idle.then((_) => _purges.add(matches));
    runWithRetry(_finishPurges);
    return userStore.use(_finishPurges, forLists: true);
  }

  Future<void> _finishPurges() async {
    while (_purges.isNotEmpty) {
      for (final name in _listsIn(await _items())) {
        final usage = await _usage(name);
        if (usage == null || _purges.first(usage.query)) await _delete(name); // A corrupt list could hold any rows.
      }
      _purges.removeAt(0);
    }
  }

  static Set<String> _listsIn(Set<String> items) => {...items.map(listOf).nonNulls};

  /// Returns the names of all items, and forgets the usage of lists that the store no longer has.
  Future<Set<String>> _items() async {
    final items = {...await userStore.names()};
    final lists = _listsIn(items);
    _usages.removeWhere((name, _) => !lists.contains(name));
    return items;
  }

  Future<ListUsage?> _usage(String list) async {
    Future<String> read(String name) async => await userStore.read(name).onError<FormatException>((_, _) => null) ?? '';
    final usage =
        _usages[list] ?? ListUsage.parse(await read(ListUsage.nameOf(list))) ?? ListUsage.ofLayer(await read(list));
    if (usage != null) _usages[list] = usage;
    return usage;
  }

  /// Returns the names of the lists, the lowest eviction score first.
  Future<List<String>> _inEvictionOrder(String? saving) async {
    final scores = {
      for (final name in _listsIn({...await userStore.names(), if (saving != null) saving}))
        name: (await _usage(name))?.evictionScore(_launch, isBeingSaved: name == saving) ?? 0,
    };
    return [...scores.keys]..sort((a, b) => scores[a]!.compareTo(scores[b]!));
  }

  Future<void> _delete(String list) async {
    // The item on which the others build is deleted first, so if the process is killed midway, the rest is never shown.
    final items = [...(await userStore.names()).where((item) => listOf(item) == list)]..sort();
    await Future.forEach(items, userStore.delete);
    _usages.remove(list);
  }
}
