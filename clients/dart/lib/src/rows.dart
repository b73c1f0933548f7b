import 'dart:math';

import 'cursor.dart';
import 'message.dart';
import 'record_map.dart';
import 'snapshot.dart';
import 'subject.dart';

/// The newest record of a key in a partition.
final class Row {
  Row(this.message, [int? time]) : time = time ?? message.timestamp, key = sortKey(message.subject);

  final Message message;
  final String key;

  /// The record's timestamp, or what stands in for an unknown one.
  final int time;

  int get partition => message.position.partition;
  (int, String) get place => (partition, key);
}

/// The state of a subject. No clock, no network.
///
/// 1. Records that come before `live` wait for it, so nobody sees half a state.
/// 2. In one partition the later position wins. Only between partitions does the time count.
/// 3. With pages it has only the keys up to [next]: a later one would leave a hole, and its page will bring it.
/// 4. Where rows move, a null and all after it wait for `at`, and of two rows with one own key only the later stays.
final class Rows {
  Rows(this._order);

  final Order _order;
  final _all = <String, Row>{};
  final _coming = <(int, String), Row>{};
  final _byOwnKey = <String, Row>{}; // empty unless rows move
  var _keyAt = 0; // how many segments precede a row's own key; 0: rows do not move
  var _latest = 0, _latestAtSubbed = 0;
  String? _firstNext; // of the first page, until `live`
  List<Row>? _sorted; // null: they must be sorted anew
  Map<String, Message>? _records;

  /// The vector of the rows. That of the subscription is ahead of it while records wait.
  Cursor? at;

  /// When the rows were last known to be up to date. Null: they are not loaded.
  DateTime? asOf;

  /// The keys that have changed or gone since the last save. Null: any may have.
  Set<String>? unsaved;

  /// Where the next page starts. Null: all keys are loaded.
  String? next;

  /// No records wait for `live`.
  var isSettled = true;

  /// The records that wait are the whole state, not only what has changed.
  var isWhole = false;

  /// While a page is loaded: the changes since it was asked for.
  Map<(int, String), Row>? during;

  /// Records wait, so the subscription's vector is ahead of the rows.
  bool get isBehind => _coming.isNotEmpty;

  int get length => _all.length;
  Iterable<String> get keys => _all.keys;
  Iterable<Row> get values => _all.values;
  Row? operator [](String key) => _all[key];

  /// The records in order: the same map as long as none changes.
  Map<String, Message> get records {
    final sorted = _sorted ??= [...values]..sort(comparator(_order));
    return _records ??= RecordMap(List.generate(sorted.length, (i) => sorted[i].message, growable: false));
  }

  /// Applies a stored layer.
  void restore(
    List<Row> changed,
    List<String> gone, {
    required Cursor at,
    required String? next,
    required DateTime asOf,
  }) {
    for (final key in gone) {
      _put(key, null);
    }
    for (final row in changed) {
      _latest = max(_latest, row.time);
      _put(row.key, row);
    }
    this.at = at;
    this.next = next;
    this.asOf = asOf;
    unsaved = {};
  }

  /// Handles `subbed`.
  void begin({required bool recovered, required String? next, required int keyAt}) {
    if (keyAt != _keyAt) {
      _keyAt = keyAt;
      _byOwnKey.clear();
      if (keyAt > 0) _byOwnKey.addAll({for (final row in values) _ownKey(row): row});
    }
    isSettled = false;
    _latestAtSubbed = _latest;
    if (recovered) return;
    isWhole = true;
    _firstNext = next;
    _coming.clear();
  }

  /// Handles `msg`.
  void receive(Message message) {
    if (!hasKey(message.subject)) return;
    // A deletion at an unknown time has 0. It is later than all that came before this `subbed`.
    final row = Row(message, message.timestamp != 0 ? null : (isSettled ? _latest : _latestAtSubbed));
    _latest = max(_latest, row.time);
    final waits = !isSettled || isBehind || (_keyAt > 0 && message.isNull);
    waits ? _coming[row.place] = row : _apply(row);
  }

  /// Handles `live`, and each `at` after it.
  void settle() {
    if (isWhole) {
      _all.clear();
      _byOwnKey.clear();
      _sorted = null;
      _records = null;
      unsaved = null;
      next = _firstNext;
    }
    if (_coming.length > 100) _sorted = null; // one sort is cheaper than so many insertions
    ([..._coming.values]..sort(_byTime)).forEach(_apply);
    _coming.clear();
    isWhole = false;
    isSettled = true;
  }

  /// Adds a page. It may be older or newer than the changes that have come meanwhile.
  void addPage(List<Row> page, String? next) {
    final changes = [...?during?.values]..sort(_byTime);
    during = null;
    this.next = next;
    for (final row in page.followedBy(changes)) {
      _latest = max(_latest, row.time);
      _apply(row);
    }
  }

  void _apply(Row row) {
    during?[row.place] = row;
    if (_isBeyond(row)) return;
    final had = _all[row.key];
    if (had == null ? row.message.isNull : _byChange(had, row) >= 0) return;
    final other = _keyAt > 0 && !row.message.isNull ? _byOwnKey[_ownKey(row)] : null;
    if (other != null && other != had) {
      if (_byChange(other, row) >= 0) return;
      _put(other.key, null);
      unsaved?.add(other.key);
    }
    _put(row.key, row.message.isNull ? null : row);
    unsaved?.add(row.key);
    if ((unsaved?.length ?? 0) > 2 * length + 1000) unsaved = null; // keys come and go, and nobody saves
  }

  void _put(String key, Row? row) {
    final had = _all[key];
    row == null ? _all.remove(key) : _all[key] = row;
    if (_keyAt > 0 && had != null) _byOwnKey.remove(_ownKey(had));
    if (_keyAt > 0 && row != null) _byOwnKey[_ownKey(row)] = row;
    _records = null;
    final sorted = _sorted;
    if (sorted == null) return;
    if (had != null) {
      final index = sorted.indexOf(had, _placeIn(sorted, had));
      if (row != null && _order != Order.changedDescending) {
        sorted[index] = row;
        return;
      }
      sorted.removeAt(index);
    }
    if (row != null) sorted.insert(_placeIn(sorted, row), row);
  }

  String _ownKey(Row row) => row.message.subject.split('/').skip(2 + _keyAt).join('/');

  /// Returns how many rows come before [row].
  int _placeIn(List<Row> sorted, Row row) {
    final compare = comparator(_order);
    var low = 0, high = sorted.length;
    while (low < high) {
      final middle = (low + high) ~/ 2;
      if (compare(sorted[middle], row) < 0) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    return low;
  }

  bool _isBeyond(Row row) => switch ((_order, next)) {
    (Order.key, final next?) => row.key.compareTo(next) > 0,
    (Order.keyDescending, final next?) => row.key.compareTo(next) < 0,
    _ => false,
  };

  static Comparator<Row> comparator(Order order) => switch (order) {
    Order.key => (a, b) => a.key.compareTo(b.key),
    Order.keyDescending => (a, b) => b.key.compareTo(a.key),
    Order.changedDescending => (a, b) => _byTime(b, a),
  };

  static int _byChange(Row a, Row b) =>
      a.partition == b.partition ? comparePositions(a.message.position, b.message.position) : _byTime(a, b);

  static int _byTime(Row a, Row b) {
    if (a.time != b.time) return a.time - b.time;
    if (_deletes(a) != _deletes(b)) return _deletes(a) ? 1 : -1;
    return a.partition != b.partition ? a.partition - b.partition : _byChange(a, b);
  }

  static bool _deletes(Row row) => row.message.isNull && !row.message.isLeft;
}
