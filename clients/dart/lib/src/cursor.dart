import 'dart:convert';

import 'op.dart';

/// The place of a record, the same on every node and for ever.
typedef Position = ({int partition, int epoch, int seqno});

Position parsePosition(Object? json) => switch (json) {
  [final int partition, final int epoch, final int seqno] => (partition: partition, epoch: epoch, seqno: seqno),
  _ => throw FormatException('not a position: $json'),
};

/// Compares two positions of one partition.
int comparePositions(Position a, Position b) => a.epoch != b.epoch ? a.epoch - b.epoch : a.seqno - b.seqno;

/// How far a subscription has got: the protocol's vector. It never changes.
///
/// Save its [toString] in one transaction with what you made of a record. It counts only for the same subject and
/// filter.
final class Cursor {
  const Cursor._(this._at);

  /// Reads what [toString] has returned. Throws a [FormatException] for other texts.
  factory Cursor.parse(String text) => Cursor.fromJson(jsonDecode(text));

  /// Reads what [toJson] has returned. Throws a [FormatException] for other values.
  factory Cursor.fromJson(Object? json) {
    if (json is! List<Object?>) throw FormatException('not a cursor: $json');
    return Cursor._({for (final p in json.map(parsePosition)) p.partition: p});
  }

  final Map<int, Position> _at;

  List<List<int>> toJson() => [
    for (final p in _at.values) [p.partition, p.epoch, p.seqno],
  ];

  @override
  String toString() => jsonEncode(this);
}

/// What only the client does with a cursor.
extension Vector on Cursor {
  /// Returns whether everything up to [p] has arrived.
  bool has(Position p) => comparePositions(_at[p.partition] ?? (partition: 0, epoch: 0, seqno: 0), p) >= 0;

  /// Nothing can precede this vector, which is that of a topic that does not exist yet.
  bool get isStart => const Cursor._({}).reaches(this);

  bool reaches(Cursor other) => other._at.values.every(has);

  Cursor put(Iterable<Position> positions) => Cursor._({..._at, for (final p in positions) p.partition: p});

  /// Returns the cursor after `live`, `at` or `gap`. Only a gap may move it back.
  Cursor after(Op op) {
    final named = Cursor.fromJson(op['at'] ?? const <Object?>[])._at.values;
    return put(op['op'] == 'gap' ? named : named.where((p) => !has(p)));
  }
}
