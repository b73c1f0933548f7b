import 'dart:math';

import 'cursor.dart';
import 'message.dart';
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
final class Rows {
  Rows(this._order);

  final Order _order;
  final _all = <String, Row>{};
  final _coming = <(int, String), Row>{};
  var _latest = 0, _latestAtSubbed = 0;
  String? _firstNext; // of the first page, until `live`
  Map<String, Message>? _sorted;

  /// Where the next page starts. Null: all keys are loaded.
  String? next;

  /// No records wait for `live`, so the rows are the state at the subscription's vector.
  var isSettled = true;

  /// The records that wait are the whole state, not only what has changed.
  var isWhole = false;

  /// While a page is loaded: the changes since it was asked for.
  Map<(int, String), Row>? during;

  int get length => _all.length;

  /// The records in order: the same map as long as none changes.
  Map<String, Message> get records =>
      _sorted ??= Map.unmodifiable({
        for (final row in [..._all.values]..sort(_compare)) row.message.subject: row.message,
      });

  /// Handles `subbed`.
  void begin({required bool recovered, required String? next}) {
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
    isSettled ? _apply(row) : _coming[row.place] = row;
  }

  /// Handles `live`.
  void settle() {
    if (isWhole) {
      _all.clear();
      _sorted = null;
      next = _firstNext;
    }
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
    row.message.isNull ? _all.remove(row.key) : _all[row.key] = row;
    _sorted = null;
  }

  bool _isBeyond(Row row) => switch ((_order, next)) {
    (Order.key, final next?) => row.key.compareTo(next) > 0,
    (Order.keyDescending, final next?) => row.key.compareTo(next) < 0,
    _ => false,
  };

  int _compare(Row a, Row b) => switch (_order) {
    Order.key => a.key.compareTo(b.key),
    Order.keyDescending => b.key.compareTo(a.key),
    Order.changedDescending => _byTime(b, a),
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
