import 'outbox_entry.dart';

/// Says what becomes of the waiting publishes that were stored without a key, when they move to one.
enum KeylessVerdict {
  send(''),

  /// The publishes have no owner, so a guest may have made them.
  ownerless(' ownerless'),

  /// The key's part has been in use, so the user may have published newer values.
  outdated(' outdated');

  const KeylessVerdict(this.suffix);

  /// The move's marker has this after the key's tag. The marker of 0.12.0 has only the tag.
  final String suffix;

  /// Returns the text of a waiting publish as that of a refused one. It returns null if the item moves as it is,
  /// because it is to be sent, is refused already, or is corrupt.
  String? refusalOf(String text) {
    if (this == send) return null;
    final OutboxEntry entry;
    try {
      entry = OutboxEntry.parse(text, prefix: 'out-');
    } on FormatException {
      return null;
    }
    if (entry.refusal != null) return null;
    final (code, reason) =
        this == ownerless ? ('other_user', "may be another user's") : ('expired', 'a later one may have replaced it');
    final message = 'the publish was stored without a storeKey, and $reason';
    entry.refusal = entry.failure(entry.mayBeWritten ? 'uncertain' : code, message);
    return entry.refusedText;
  }
}
