import 'dart:math';

import 'package:tidewire/src/rows.dart';
import 'package:tidewire/src/stored_list.dart';
import 'package:tidewire/tidewire.dart';

import 'fakes.dart';

/// Fails before or after a write, and at deletions.
final class _ShakyStore extends MemoryStore {
  _ShakyStore(this._random);
  final Random _random;

  void _mayFail() {
    if (_random.nextInt(8) == 0) throw Exception('the store fails');
  }

  @override
  Future<void> write(String name, String text) async {
    _mayFail();
    await super.write(name, text);
    _mayFail();
  }

  @override
  Future<void> delete(String name) async {
    _mayFail();
    await super.delete(name);
  }
}

/// Whatever fails or is dropped, a stored list is the state at its vector: after a good save, the newest one.
Future<void> layersAreRight(Order order) async {
  final random = Random(order.index);
  final store = _ShakyStore(random);
  final query = (subject: '/k/*', filter: null, order: order, limit: null, conflate: Duration.zero, isStored: true);
  final truth = <int, Row>{};
  final states = <String, List<Message>>{};
  var list = StoredList(query);
  var seqno = 0;
  for (var step = 0; step < 400; step++) {
    for (var left = random.nextInt(5); left > 0; left--) {
      seqno++;
      final key = random.nextInt(60), time = 1 + random.nextInt(20), isNull = random.nextInt(4) == 0;
      final message = Message.parse('{"subject":"/k/$key","pos":[0,1,$seqno],"ts":$time,"null":$isNull}');
      list.rows.receive(message);
      isNull ? truth.remove(key) : truth[key] = Row(message);
    }
    final at = '[[0,1,$seqno]]';
    list.rows
      ..at = Cursor.parse(at)
      ..asOf = DateTime(2026);
    states[at] = [
      for (final row in [...truth.values]..sort(Rows.comparator(order))) row.message,
    ];
    expect([...list.rows.records.values], states[at], 'the rows of step $step');

    store.texts.removeWhere((_, _) => random.nextInt(100) == 0);
    final isSaved = await list
        .write(store, {...store.texts.keys})
        .then((_) => true)
        .onError<Exception>((_, _) => false);
    final stored = await StoredList.read(store, query);
    if (isSaved) expect(stored?.rows.at, at, 'the vector of step $step');
    if (stored == null) continue;
    expect([...stored.rows.records.values], states['${stored.rows.at}'], 'the stored rows of step $step');
    if (isSaved && random.nextInt(10) == 0) list = stored;
  }
}
