import 'dart:async';

import 'environment.dart';
import 'exception.dart';
import 'link.dart';
import 'message.dart';
import 'op.dart';
import 'subscription.dart';

/// A subscription to the key of one reply.
final class Watch extends Subscription {
  Watch(
    super.links,
    super.subject, {
    required this.isAuthor,
    required this.onSeen,
    required this.onUnreadable,
    required this.onDenied,
  }) {
    attach();
  }

  static const _loginPause = Duration(seconds: 5);

  /// Returns whether a link speaks for the author of the request.
  final bool Function(Link) isAuthor;

  /// Is called at `live` and after each later record, with the reply if there is one.
  final void Function(Message?) onSeen;

  /// Is called if the reply may be among records that the cluster cannot read.
  final void Function() onUnreadable;
  final void Function(TidewireException) onDenied;

  /// By the device's clock, in unix milliseconds.
  final begun = clock().millisecondsSinceEpoch;

  /// When it was first live, by [uptimeMs].
  int? firstLive;

  late Link _lastLink;
  Message? _reply;
  var _isLive = false;
  Timer? _retrying;

  @override
  void attach({bool withFreshToken = false}) {
    super.attach(withFreshToken: withFreshToken);
    _lastLink = link!;
  }

  bool get isLive => _isLive;

  @override
  bool get outlastsLimit => true;

  @override
  Op request() => const {'state': true};

  @override
  void onSubbed(Op answer, String? gap) {}

  @override
  void onMessage(Message message) {
    _reply = message.isNull ? null : message;
    if (_isLive) onSeen(_reply);
  }

  @override
  void onProgress(Op op) {
    if (op['op'] == 'gap' && op['reason'] == 'unreadable') onUnreadable();
    if (op['op'] != 'live') return;
    _isLive = true;
    firstLive ??= uptimeMs();
    onSeen(_reply);
  }

  @override
  void onBreak() {
    at = null; // one key costs less than a vector
    _reply = null;
    _isLive = false;
  }

  @override
  void onDelayed(TidewireException error) {}

  @override
  void onRefused(TidewireException error) {
    final awaitsLogin = !isAuthor(_lastLink) || (error.code == 'unauthenticated' && links.settings.login.canAsk);
    if (!awaitsLogin) return onDenied(error);
    links.settings.report(error);
    _retrying = Timer(_loginPause, () => attach(withFreshToken: true));
  }

  @override
  void close() {
    _retrying?.cancel();
    detach();
  }
}
