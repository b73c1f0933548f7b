import 'link.dart';
import 'starts.dart';
import 'subject.dart';
import 'subscription.dart';

/// The connections of a client. A record does not name its subscription, so subjects that overlap need one each.
final class Links {
  /// [resend] must offer each waiting write to [starts] again.
  Links(this.settings, {required void Function() resend}) : _all = [Link(settings, paused: false)] {
    starts = Starts(first, resend);
  }

  final Settings settings;
  late final Starts starts;
  final List<Link> _all;
  var _isPaused = false;
  Stopwatch? _erred; // since [mayRepeat] has last allowed a bad request

  /// Carries the publishes, and stays open without riders.
  Link get first => _all.first;

  /// Returns a link on which nothing overlaps with [subject].
  Link take(String subject) {
    bool isFree(Link link) => !link.riders.whereType<Subscription>().any((s) => overlap(s.subject, subject));
    if (!_all.any(isFree)) _all.add(Link(settings, paused: _isPaused));
    return _all.firstWhere(isFree);
  }

  /// Returns whether a list that was refused with [code] may ask again now.
  ///
  /// A node forgives one bad request a second, and closes the connection after many.
  bool mayRepeat(String code) {
    if (!const {'bad_request', 'bad_subject', 'limit'}.contains(code)) return true;
    if (_erred case final since? when since.elapsedMilliseconds < 2000) return false;
    _erred = Stopwatch()..start();
    return true;
  }

  void leave(Link link, Rider rider) {
    link.riders.remove(rider);
    if (link != first && link.riders.isEmpty) _all.remove(link..pause());
  }

  /// With [sender], the first link keeps its connection for that rider alone.
  void pause({Rider? sender}) {
    _isPaused = true;
    for (final link in [..._all]) {
      sender != null && link == first ? link.reserveFor(sender) : link.pause();
    }
  }

  void restart() {
    for (final link in [..._all]) {
      link.restart();
    }
  }

  void wake() {
    for (final link in [..._all]) {
      link.wake();
    }
  }

  /// Replaces the connections. With [onlyFirst] the others end, because a pause needs only that of the publishes.
  void reconnect({required bool onlyFirst}) {
    for (final link in [..._all]) {
      onlyFirst && link != first ? link.pause() : link.reconnect();
    }
  }

  void resume() {
    _isPaused = false;
    for (final link in [..._all]) {
      link.resume();
    }
  }
}
