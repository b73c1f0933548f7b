import 'fallback.dart';
import 'list_usage.dart';
import 'publish.dart';
import 'snapshot.dart';
import 'stored_list.dart';
import 'subject.dart';
import 'user_store.dart';

/// The stored lists: which there are, and which go first. Except for [purge], call its functions in a job of the shelf.
final class ListCache {
  ListCache(this.userStore);

  static const _maxLists = 500;

  final UserStore userStore;
  final _launch = randomId();
  final _usages = <String, ListUsage>{}; // by list, as far as they have been read
  final _purges = <bool Function(Query)>[]; // nothing is loaded or saved before these are done

  /// Returns the copy of a query, and marks it as suspect until [note] or [save] says otherwise.
  Future<({StoredList list, bool wasUnconfirmed})?> open(Query query) async {
    await _finishPurges();
    final list = await StoredList.read(userStore, query);
    if (list == null) return null;
    final wasUnconfirmed = (await _usage(list.name))?.isUnconfirmed ?? false;
    // A full store still shows its lists.
    await recordUse(query, isOpen: true, isUnconfirmed: true).catchError((Object _) {});
    return (list: list, wasUnconfirmed: wasUnconfirmed);
  }

  /// Notes a use of a list, if that is stored.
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
      // A FileStore needs the list's value before its rows.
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

  /// Tries [write] twice, and then again after each list that it gives up. A list that is [saving] pushes out only
  /// less valuable ones.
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

  /// Returns rows for [query] from the newest list that has them, if that is newer than [after].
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

  /// Deletes the lists that [isMeant]. If that fails, so does the result, but it is tried again.
  Future<void> purge(bool Function(Query) matches) {
    if (userStore.isLocked) return Future.evictionScore();
    // It takes its turn, or a save that was given before it would come after it.
    userStore.idle.then((_) => _purges.add(matches));
    userStore.runWithRetry(_finishPurges);
    return userStore.use(_finishPurges);
  }

  Future<void> _finishPurges() async {
    while (_purges.isNotEmpty) {
      for (final name in _listsIn(await _items())) {
        final usage = await _usage(name);
        if (usage == null || _purges.first(usage.query)) await _delete(name); // a broken list may have any rows
      }
      _purges.removeAt(0);
    }
  }

  static Set<String> _listsIn(Set<String> items) => {...items.map(listOf).nonNulls};

  /// Returns the store's names, and forgets the lists that it has dropped.
  Future<Set<String>> _items() async {
    final items = {...await userStore.names()};
    final lists = _listsIn(items);
    _usages.removeWhere((name, _) => !lists.contains(name));
    return items;
  }

  Future<ListUsage?> _usage(String list) async {
    Future<String> read(String name) async => await userStore.read(name).onError<FormatException>((_, _) => null) ?? '';
    final usage = _usages[list] ?? ListUsage.parse(await read(ListUsage.nameOf(list))) ?? ListUsage.ofLayer(await read(list));
    if (usage != null) _usages[list] = usage;
    return usage;
  }

  /// Returns the names of the lists, the least valuable first.
  Future<List<String>> _inEvictionOrder(String? saving) async {
    final scores = {
      for (final name in _listsIn({...await userStore.names(), if (saving != null) saving}))
        name: (await _usage(name))?.evictionScore(_launch, isBeingSaved: name == saving) ?? 0,
    };
    return [...scores.keys]..sort((a, b) => scores[a]!.compareTo(scores[b]!));
  }

  Future<void> _delete(String list) async {
    // Layer 0 sorts first, and without it nothing is shown of what a kill leaves.
    final items = [...(await userStore.names()).where((item) => listOf(item) == list)]..sort();
    await Future.forEach(items, userStore.delete);
    _usages.remove(list);
  }
}
