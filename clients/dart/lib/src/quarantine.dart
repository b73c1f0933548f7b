import 'outbox_entry.dart';
import 'store.dart';
import 'stored_list.dart';

/// Handles a store whose owner item is corrupt. It deletes the lists, and renames the publishes to `unowned-*`, where
/// no client sends or shows them.
Future<void> quarantine(Store store) async {
  final names = await store.names();
  await Future.forEach(names.where((name) => listOf(name) != null), store.delete);
  for (final name in names.where((name) => outboxPrefixes.any(name.startsWith))) {
    final text = await store.read(name);
    if (text != null) await store.write('unowned-$name', text);
    await store.delete(name);
  }
}
