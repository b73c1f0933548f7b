import 'outbox_entry.dart';
import 'store.dart';
import 'stored_list.dart';

/// Clears a store whose owner is unknown. Its publishes get names under which nobody sends or sees them.
Future<void> quarantine(Store store) async {
  final names = await store.names();
  await Future.forEach(names.where((name) => listOf(name) != null), store.delete);
  for (final name in names.where((name) => outboxPrefixes.any(name.startsWith))) {
    final text = await store.read(name);
    if (text != null) await store.write('unowned-$name', text);
    await store.delete(name);
  }
}
