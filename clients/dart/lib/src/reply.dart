import 'exception.dart';
import 'message.dart';
import 'publish.dart';

/// The end of a request whose caller is gone. It has either a [message] or an [error].
final class Reply {
  const Reply(this.request, {this.message, this.error});

  final Pending request;

  /// What the backend has written.
  final Message? message;

  /// Why there is no reply. The request is among the client's `refused` too.
  final TidewireException? error;
}
