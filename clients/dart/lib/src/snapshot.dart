import 'exception.dart';
import 'message.dart';

/// The order of a list.
enum Order {
  /// By the bytes of the keys, so `10` comes before `9`.
  key('key'),

  /// The reverse of [key].
  keyDescending('-key'),

  /// The latest change first.
  changedDescending('-changed');

  const Order(this.wire);

  /// The protocol's word.
  final String wire;
}

/// A list at one moment: a whole state, never half of one. It never changes.
final class Snapshot {
  const Snapshot({this.records = const {}, this.isLive = false, this.asOf, this.hasMore = false, this.error});

  /// The newest record of each key by subject, in the list's order.
  final Map<String, Message> records;

  /// The list is up to date. It is false without a connection, and while the list is over ten seconds behind Kafka.
  final bool isLive;

  /// When the records were last known to be up to date, by the device's clock. Null: they are not loaded yet.
  final DateTime? asOf;

  /// The list's `more` may find more records.
  final bool hasMore;

  /// Why the cluster refuses the list or its connection, or why `more` has failed. The list asks again by itself.
  /// A lost network is not an error.
  final TidewireException? error;
}

/// What a list asks for. Lists with equal queries share a subscription.
typedef Query = ({String subject, String? filter, Order order, int? limit, Duration conflate, bool isStored});
