/// A list is stored as a stack of layers, like a log-structured merge tree, with one item for each layer. The base
/// layer holds all rows. Each further layer holds the changes since the layer below, and names that layer's id. Each
/// layer has its own vector, so the layers up to any point form a consistent list.
library;

import 'dart:convert';
import 'dart:math';

import 'cursor.dart';
import 'message.dart';
import 'op.dart';
import 'platform.dart';
import 'publish.dart';
import 'rows.dart';
import 'snapshot.dart';
import 'store.dart';
import 'user_store.dart';

const _separator = '\x1e'; // This character cannot occur in JSON text.

/// Returns the parts of a query that determine its rows, as text.
String queryText(Query q) => jsonEncode([q.subject, q.filter, q.order.wire, q.limit]);

/// Parses the result of [queryText]. Throws if it is corrupt.
Query parseQuery(String text) {
  final [subject as String, filter as String?, wire, limit as int?] = jsonDecode(text) as List<Object?>;
  final order = Order.values.firstWhere((order) => order.wire == wire);
  return (subject: subject, filter: filter, order: order, limit: limit, conflate: Duration.zero, isStored: true);
}

/// Returns the name of a list in the store, which is a hash of its query. If two queries collide, each treats the
/// other's data as missing.
String storedName(Query query) {
  final hash = queryText(query).codeUnits.fold(0, (hash, unit) => (hash * 8191 + unit) % 1099511627689);
  return 'list-${hash.toRadixString(36)}';
}

/// Returns the name of the list to which an item belongs, if any.
String? listOf(String item) => item.startsWith('list-') ? item.split('-').take(2).join('-') : null;

String _layerName(String list, int place) => place == 0 ? list : '$list-$place';

/// Returns the header that precedes a layer's rows. Throws if it is corrupt.
Op headOf(String text) {
  final end = text.indexOf(_separator);
  return parseOp(end < 0 ? text : text.substring(0, end));
}

/// Holds the rows of a list, and tracks which of them are in which layer.
final class StoredList {
  StoredList(this.query) : name = storedName(query), rows = Rows(query.order);

  final Query query;
  final String name;
  final Rows rows;
  final _layers = <({String id, Set<String> keys})>[];

  /// Returns null if the list's base layer is missing or corrupt.
  static Future<StoredList?> read(Store store, Query query) async {
    final texts = <String>[];
    while (true) {
      final name = _layerName(storedName(query), texts.length);
      final text = await store.read(name).onError<FormatException>((_, _) => null);
      if (text == null) return texts.isEmpty ? null : _parse(query, texts);
      texts.add(text);
    }
  }

  /// Parses in the background, because a long list would make the UI drop frames.
  static Future<StoredList?> _parse(Query query, List<String> texts) => inBackground(() {
    final list = StoredList(query);
    for (final text in texts) {
      if (!list._push(text)) break;
    }
    return list._layers.isEmpty ? null : list;
  });

  /// Applies a layer and returns true. If the layer is corrupt or builds on another one, nothing changes.
  bool _push(String text) {
    try {
      final [first, ...frames] = text.split(_separator);
      final head = parseOp(first);
      if (head['list'] != queryText(query) || head['count'] != frames.length) return false;
      if (head['below'] != _layers.lastOrNull?.id) return false;
      final changed = [for (final frame in frames) Row(Message.parse(frame))];
      final gone = List<String>.from(head['gone'] as List<Object?>? ?? []);
      rows.restore(
        changed,
        gone,
        at: Cursor.fromJson(head['at']),
        next: head['next'] as String?,
        asOf: DateTime.fromMillisecondsSinceEpoch(head['asOf'] as int),
      );
      // Format 1 has no id, so the layer's time serves as one. It differs from that of a layer that a downgraded app
      // writes in its place.
      _layers.add((id: '${head['id'] ?? head['asOf']}', keys: {...gone, ...changed.map((row) => row.key)}));
      return true;
    } catch (_) {
      return false;
    }
  }

  /// Writes the changes as one layer, which is merged with the layers below it until the next one's size reaches a
  /// higher power of two. So a row is written about log2(rows) times. [items] are the names that the store has.
  Future<void> write(Store store, Set<String> items) async {
    final isIntact = Iterable<int>.generate(_layers.length).every((i) => items.contains(_layerName(name, i)));
    if (!isIntact || rows.unsaved == null) _layers.clear();
    var keys = rows.unsaved ?? {};
    while (_layers.isNotEmpty && _magnitude(_layers.last.keys) <= _magnitude(keys)) {
      keys.addAll(_layers.removeLast().keys);
    }
    if (_layers.isEmpty) keys = {...rows.keys};
    rows.unsaved = {};
    final id = randomId();
    try {
      await store.write(_layerName(name, _layers.length), _encode(id, keys));
    } catch (_) {
      // The write may have taken effect, so the merged layers count as lost and their rows as unsaved.
      rows.unsaved?.addAll(keys);
      rethrow;
    }
    _layers.add((id: id, keys: keys));
    for (final item in items.where((item) => item.startsWith('$name-'))) {
      final place = int.tryParse(item.substring(name.length + 1));
      if (place != null && place >= _layers.length) await store.delete(item);
    }
  }

  static int _magnitude(Set<String> keys) => max(keys.length, 1).bitLength;

  String _encode(String id, Set<String> keys) {
    final frames = [...keys.map((key) => rows[key]?.message.frame).nonNulls];
    final head = {
      'format': storeFormat,
      'id': id,
      'list': queryText(query),
      'at': rows.at,
      'next': rows.next,
      'asOf': rows.asOf!.millisecondsSinceEpoch,
      'count': frames.length,
      if (_layers.isNotEmpty) 'below': _layers.last.id,
      if (_layers.isNotEmpty) 'gone': [...keys.where((key) => rows[key] == null)],
    };
    return [jsonEncode(head), ...frames].join(_separator);
  }
}
