import 'dart:math';

import 'message.dart';
import 'record_map.dart';
import 'rows.dart';
import 'snapshot.dart';
import 'stored_list.dart';
import 'subject.dart';

/// Holds cached rows that a list shows in place of its own until it is live. They have no vector, and are not saved.
final class Fallback {
  Fallback._(this._messages, this.asOf, this._isComplete, int? limit) : _step = limit ?? _messages.length {
    grow();
  }

  /// Returns the rows of [list] that [query] asks for, or null if [list] may lack the first of them.
  static Fallback? of(StoredList list, Query query) {
    final rows = [...list.rows.values.where((row) => covers(query.subject, row.message.subject))];
    final isComplete = list.rows.next == null || (isOneKey(query.subject) && rows.isNotEmpty);
    if (!isComplete && (list.query.order != query.order || rows.isEmpty)) return null;
    rows.sort(Rows.comparator(query.order));
    return Fallback._([for (final row in rows) row.message], list.rows.asOf!, isComplete, query.limit);
  }

  final List<Message> _messages;
  final bool _isComplete;
  final int _step;
  final DateTime asOf;
  Map<String, Message> records = const {};

  bool get hasMore => !_isComplete || records.length < _messages.length;

  /// Shows another page of the rows, and returns whether there was one.
  bool grow() {
    if (records.length == _messages.length) return false;
    records = RecordMap(_messages.sublist(0, min(records.length + _step, _messages.length)));
    return true;
  }
}
