import 'cursor.dart';
import 'message.dart';

/// What a subscription to records reports.
sealed class Event {
  const Event(this.cursor);

  /// A subscription that resumes from here gets all that follows this event.
  final Cursor cursor;
}

/// A record has arrived.
final class Received extends Event {
  const Received(super.cursor, this.message);
  final Message message;
}

/// The subscription has caught up.
final class Live extends Event {
  const Live(super.cursor);
}

/// The subscription continues after a break, and nothing is missing.
final class Recovered extends Event {
  const Recovered(super.cursor);
}

/// Records are lost for good.
final class Gap extends Event {
  const Gap(super.cursor, this.reason);

  /// The protocol's reason, such as `evicted`; or `refused` if the cursor does not fit the topic any more.
  /// `since_limit`, `since_retention` and `since_unsupported` say why a subscription starts later than its `since`.
  /// One that begins with `last_`, such as `last_index`, says why it starts with fewer records than its `last`.
  final String reason;
}
