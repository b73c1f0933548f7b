import 'dart:async';

import 'cursor.dart';
import 'earlier.dart';
import 'exception.dart';
import 'link.dart';
import 'message.dart';
import 'op.dart';
import 'page.dart';
import 'subject.dart';
import 'subscription.dart';

/// This has an entry for each stream of records.
final listenersOf = Expando<Listeners>();

/// Passes the calls of `earlier` on a stream to the subscription of its latest listener.
final class Listeners {
  Listeners(this._subject, this._fields, this._clientClosed);

  final String _subject;
  final Op _fields;
  final Future<void> _clientClosed;
  final _first = Completer<void>();
  Scrollback? _latest;

  Scrollback? get latest => _latest;

  void add(Scrollback scrollback) {
    if (_latest == null) _first.complete();
    _latest = scrollback;
  }

  Future<Earlier> earlier(int limit) async {
    if (_fields.containsKey('filter') || !isOneKey(_subject)) {
      throw const TidewireException('bad_request', 'earlier needs one key: subscribe without a pattern or a filter');
    }
    if (_fields.containsKey('conflate_ms')) {
      throw const TidewireException(
        'bad_request',
        'earlier would miss the records that conflation skips: subscribe without conflate',
      );
    }
    if (_latest == null) await Future.any([_first.future, _clientClosed]);
    return (_latest ?? (throw Scrollback.closed)).next(limit);
  }
}

typedef _Page = ({Earlier earlier, Cursor before});

/// Loads the records before the start of one subscription, one page at a time.
///
/// It rides a link itself, because a subscription leaves its link while its listener is too slow.
final class Scrollback implements Rider {
  Scrollback(this._subscription);

  static const closed = TidewireException('closed', 'the subscription has ended: call earlier while you listen');

  final Subscription _subscription;
  Cursor? _before;
  var _starts = 0;
  TidewireException? _failure;
  var _calls = Future<void>.value();
  var _change = Completer<void>();

  /// A node has last said these about the records up to the cursor.
  bool? hasMore;
  String? limited;

  /// A resume keeps the cursor, because the app has the records after it. A new start replaces it.
  void begin(Cursor at, Op answer, {required bool isRestart}) {
    if (_before != null && !isRestart) return;
    _before = at;
    hasMore = answer['last_more'] as bool?;
    limited = answer['last_limited'] as String?;
    _starts++;
    _wake();
  }

  void end(TidewireException error) {
    _failure ??= error;
    _wake();
  }

  Future<Earlier> next(int limit) {
    final call = _calls.then((_) => _load(limit));
    _calls = call.then((_) {}, onError: (Object _) {});
    return call;
  }

  Future<Earlier> _load(int limit) async {
    await _until(() => _before != null);
    var before = _before!;
    if (before.isStart) hasMore = false;
    if (hasMore == false) return Earlier(const [], hasMore: false, limited: limited);
    final start = _starts;
    while (true) {
      final (:earlier, before: next) = await _fetch(before, limit);
      if (start != _starts) return _load(limit); // The page's cursor belongs to the old start.
      final hasAdvanced = !next.reaches(before);
      before = next;
      if (earlier.records.isEmpty && earlier.hasMore && hasAdvanced) continue;
      _before = before;
      hasMore = earlier.hasMore;
      limited = earlier.limited;
      return earlier;
    }
  }

  /// A page counts only while its connection lasts, because the next connection may be another user's.
  Future<_Page> _fetch(Cursor before, int limit) async {
    final links = _subscription.links;
    final link = (_subscription.link ?? links.first)..add(this);
    try {
      while (true) {
        await _until(() => link.isReady);
        final turn = link.turn;
        var isAnswered = false;
        final page = _request(link, before, limit).whenComplete(() {
          isAnswered = true;
          _wake();
        })..ignore();
        await _until(() => isAnswered || link.turn != turn);
        if (link.turn != turn) continue;
        if (await page case final page?) return page;
      }
    } finally {
      links.leave(link, this);
    }
  }

  Future<_Page?> _request(Link link, Cursor before, int limit) {
    final subject = _subscription.subject;
    return getPage(link, 'history', {'subject': subject, 'before': '$before', 'limit': '$limit'}, (answer) {
      final (:body, :header, status: _) = answer;
      final next = header('Tidewire-Before');
      if (next == null) {
        throw const TidewireException('unavailable', 'Tidewire-Before is missing: let proxies pass that header');
      }
      if (header('Tidewire-Warning') case final text?) _subscription.links.settings.warnings.add(subject, text);
      final records = [...splitArray(body).map(Message.parse)];
      return (
        earlier: Earlier(records, hasMore: header('Tidewire-More') == 'true', limited: header('Tidewire-Last-Limited')),
        before: Cursor.parse(next),
      );
    });
  }

  Future<void> _until(bool Function() isTrue) async {
    while (_failure == null && !isTrue()) {
      await _change.future;
    }
    if (_failure case final failure?) throw failure;
  }

  void _wake() {
    _change.complete();
    _change = Completer();
  }

  @override
  void opened() => _wake();

  @override
  void broke(int? closeCode) => _wake();

  @override
  void onDelayed(TidewireException error) {}

  @override
  void heard(String frame, Op op) {}
}
