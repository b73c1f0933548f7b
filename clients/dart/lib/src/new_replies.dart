import 'exception.dart';
import 'links.dart';
import 'message.dart';
import 'op.dart';
import 'outbox_entry.dart';
import 'subscription.dart';

/// A subscription to all new replies of the user. It tells which of many requests must be watched next. That only saves
/// time, so a refusal just ends it.
final class NewReplies extends Subscription {
  NewReplies(Links links, OutboxEntry request, this._mayHaveCome) : super(links, _patternOf(request)) {
    attach();
  }

  /// Is called with the subject of each new reply, or with null if any reply may have been missed.
  final void Function(String?) _mayHaveCome;

  /// Replaces the message id at the end of a reply's subject with a wildcard.
  static String _patternOf(OutboxEntry request) {
    final segments = request.reply!.split('/');
    return [...segments.take(segments.length - request.mid.split('/').length), '*'].join('/');
  }

  @override
  Op request() => const {};

  @override
  void onSubbed(Op answer, String? gap) {}

  @override
  void onMessage(Message message) => _mayHaveCome(message.subject);

  @override
  void onProgress(Op op) {
    if (op['op'] != 'at') _mayHaveCome(null);
  }

  @override
  void onDelayed(TidewireException error) {}

  @override
  void onRefused(TidewireException error) {}

  @override
  void close() => detach();
}
