import 'dart:async';
import 'dart:math';

import 'backoff.dart';
import 'cache_handle.dart';
import 'cursor.dart';
import 'exception.dart';
import 'links.dart';
import 'list_cache.dart';
import 'message.dart';
import 'op.dart';
import 'pager.dart';
import 'rows.dart';
import 'snapshot.dart';
import 'subscription.dart';

/// Keeps the rows of one query up to date, and shows them.
final class Feed extends Subscription {
  Feed(Links links, this._listCache, this.query, this._onRevoked) : super(links, query.subject) {
    _load();
  }

  static const _showEvery = Duration(milliseconds: 100);
  static const _tokenGrace = Duration(seconds: 5); // for the app to replace an expired token

  final Query query;
  final void Function(String subject) _onRevoked;
  final _snapshots = StreamController<Snapshot>.broadcast();
  final _backoff = Backoff();
  final _awaited = <Completer<void>, Position>{};
  late final Pager _pager = Pager(
    query,
    onPage: _paged,
    afterPage: _widen,
    onEnd: _show,
    report: links.settings.report,
  );
  late CacheHandle cache = CacheHandle(_listCache, query, _show);
  ListCache _listCache;
  TidewireException? _error;
  Stopwatch? _tokenRefused; // since the first refusal of a token after the list was live
  var _wasLive = false, _isRevoked = false, _isDue = false;
  var _isChecking = false; // the list subscribes again only to learn how far the node is
  var _isBounded = false; // the node sends no changes of keys beyond the pages
  var _continues = false; // the list subscribes again only because it has one more page
  var _isStale = false;
  Timer? _showing, _retrying;

  /// The list is loaded and gets changes. Unlike [Snapshot.isLive], this is also true while it is stale.
  var isLive = false;

  /// Null until the store has answered.
  Snapshot? latest;

  Stream<Snapshot> get snapshots => _snapshots.stream;

  /// The cluster has refused the list, which waits to ask again.
  bool get isRefused => _retrying != null;

  Rows get _rows => cache.rows;

  Future<void> _load() async {
    final loading = cache;
    await loading.load();
    if (_snapshots.isClosed || loading != cache) return;
    at = _rows.at;
    attach();
    if (link!.isOffline) cache.goOffline();
    _show();
  }

  /// Drops the rows, which the user may no longer see, and goes on without them.
  void empty() {
    if (link != null && _rows.asOf == null) {
      cache.endFallback(); // it has no rows of its own yet, so its subscription can stay
      return _show();
    }
    _reset();
    if (!isRefused) attach();
  }

  /// Starts as a new list, for another user.
  void restart(ListCache listCache) {
    _listCache = listCache;
    _error = null;
    _isRevoked = false;
    _stopRetrying();
    _reset();
    _endWaits();
    _load();
  }

  void _reset() {
    cache
      ..isForgotten = true
      ..close();
    detach();
    cache = CacheHandle(_listCache, query, _show);
    at = null;
    _wasLive = false;
    _show();
  }

  /// Asks again, if the cluster has refused the list.
  void retry() {
    if (!isRefused) return;
    _stopRetrying();
    attach(withFreshToken: const {'forbidden', 'unauthenticated'}.contains(_error?.code));
  }

  void _retryLater(String code) =>
      _retrying = Timer(_backoff.next(), () => links.mayRepeat(code) ? retry() : _retryLater(code));

  void _stopRetrying() {
    _retrying?.cancel();
    _retrying = null;
  }

  @override
  Op request() {
    // If the node cannot resume, the list should not become shorter under the user's eyes.
    final shown = min(cache.fallback?.records.length ?? _rows.length, 1000);
    return {
      'state': true,
      if (query.filter != null) 'filter': query.filter,
      if (query.conflate > Duration.zero) 'conflate_ms': query.conflate.inMilliseconds,
      if (query.limit case final limit?) ...{'limit': max(limit, shown), 'order': query.order.wire, 'within': true},
      if (query.limit != null && at != null && _rows.next != null) 'next': _rows.next,
      if (_continues) 'continues': true,
    };
  }

  @override
  void onSubbed(Op answer, String? gap) {
    _isBounded = answer['within'] == true && query.order != Order.changedDescending;
    final keyAt = answer['key_at'] as int? ?? 0;
    _rows.begin(recovered: answer['recovered'] == true, next: answer['next'] as String?, keyAt: keyAt);
  }

  void _paged(Cursor asked) {
    // The page's keys may have changed since it was made, and the node has left that out.
    if (_isBounded) _rows.at = at = asked;
    _changed();
  }

  void _widen() {
    if (!_isBounded) return;
    _continues = true;
    subscribeAgain();
    _continues = false;
  }

  @override
  void onMessage(Message message) {
    _rows.receive(message);
    if (!isLive || _rows.isBehind) return;
    _changed();
    _pager.fill();
  }

  @override
  void onProgress(Op op) {
    if (isLive) {
      if (op['op'] != 'gap') _rows.settle();
      _changed();
      return _pager.fill();
    }
    if (op['op'] != 'live') return;
    final hasResumedFromCache = !_wasLive && !_rows.isWhole;
    final fallbackRows = cache.fallback?.records.length ?? 0;
    _rows
      ..settle()
      ..asOf = staleSince ?? link!.heardAt;
    cache.endFallback();
    _wasLive = true;
    if (_isRevoked) links.settings.onPermitted();
    _isRevoked = false;
    _error = null;
    _tokenRefused = null;
    _backoff.reset();
    if (hasResumedFromCache && cache.shorten()) {
      at = null;
      return subscribeAgain();
    }
    isLive = true;
    _isStale = staleSince != null;
    _rows.at = at;
    _pager.start(link!, _rows);
    _changed();
    if (_rows.length < fallbackRows) _pager.more();
  }

  @override
  void onFreshness() {
    if (isLive) return _changed();
    if (latest?.isLive != true || staleSince == null) return;
    // The list has stayed live on the screen while it subscribes again, as after a page.
    _rows.asOf = staleSince;
    _show();
  }

  @override
  void onBreak() {
    // To resume in the middle of a first page would bring all keys that have changed after that record.
    if (query.limit != null && _rows.isWhole) at = null;
    if (isLive) {
      isLive = false;
      if (!_isStale) _rows.asOf = link!.heardAt;
      _pager.stop();
      cache.save();
    }
    if (link!.isOffline) cache.goOffline();
    if (_isStale || (!_isChecking && !_continues)) _show();
  }

  @override
  void onDelayed(TidewireException error) {
    // Apps give up at a list's error, so it does not get what a healthy cluster does routinely.
    if (error.code == 'unavailable') return;
    if (error.code == 'unauthenticated') {
      final refused = _tokenRefused ??= Stopwatch()..start();
      if (refused.elapsed < _tokenGrace) return;
    }
    _error = error;
    _show();
  }

  @override
  void onRefused(TidewireException error) {
    _error = error;
    _retryLater(error.code);
    // Only the first refusal deletes: what other lists have stored since then was permitted.
    if (!_isRevoked && (error.code == 'forbidden' || error.code == 'topic_gone')) {
      _isRevoked = true;
      _onRevoked(subject);
    }
    _show();
    _endWaits();
  }

  @override
  void close() {
    if (_snapshots.isClosed) return;
    detach();
    _pager.stop();
    cache.close();
    _stopRetrying();
    _show();
    _endWaits();
    _snapshots.close();
  }

  void _endWaits() {
    _pager.release();
    _release((_) => true);
  }

  void _release(bool Function(Position) isReached) {
    for (final waiter in [..._awaited.keys.where((waiter) => isReached(_awaited[waiter]!))]) {
      _awaited.remove(waiter);
      waiter.complete();
    }
  }

  void _changed() {
    if (!_rows.isBehind) _rows.at = at;
    _isStale = staleSince != null;
    _rows.asOf = staleSince ?? link!.heardAt;
    cache.saveSoon();
    _showSoon();
  }

  /// Shows the first change at once, and those that follow it together.
  void _showSoon() {
    _isDue = true;
    if (_showing != null) return;
    _show();
    _showing = Timer(_showEvery, () {
      _showing = null;
      link?.lateness?.check();
      if (_isDue && isLive) _showSoon();
    });
  }

  void _show() {
    _showing?.cancel();
    _showing = null;
    _isDue = false;
    final error = _error ?? _pager.error;
    if (cache.isWithheld && error == null) return;
    final fallback = cache.fallback;
    final next =
        cache.isWithheld
            ? Snapshot(error: error)
            : Snapshot(
              records: fallback?.records ?? _rows.records,
              isLive: isLive && !_isStale,
              asOf: fallback?.asOf ?? _rows.asOf,
              hasMore: fallback?.hasMore ?? _rows.next != null,
              error: error,
            );
    if (_content(next) != _content(latest)) {
      latest = next;
      _snapshots.add(next);
    }
    if (isLive) _release(_rows.at!.has);
  }

  static Record _content(Snapshot? s) => (s?.records, s?.isLive, s?.asOf, s?.hasMore, s?.error);

  /// Shows more of what the device has, or else loads the next page as soon as the list is connected.
  Future<void> more() async {
    if (cache.fallback?.grow() ?? false) {
      _show();
    } else if (!isRefused) {
      await _pager.more();
    }
    await _awaitListeners();
  }

  /// Completes when a snapshot has everything up to [position], or when the list is refused or over.
  Future<void> reach(Position position) async {
    if (isRefused || _snapshots.isClosed) return;
    final waiter = Completer<void>();
    _awaited[waiter] = position;
    if (isLive) _showSoon();
    // No frame comes for a record that does not match the filter, so the list must ask how far the node is.
    for (var ms = 500; !waiter.isCompleted; ms = min(2 * ms, 10000)) {
      await waiter.future.timeout(Duration(milliseconds: ms), onTimeout: () {});
      if (waiter.isCompleted || !isLive || at!.has(position)) continue;
      _isChecking = true;
      subscribeAgain();
      _isChecking = false;
    }
    await _awaitListeners();
  }

  /// Listeners get a snapshot in microtasks, and all of these run before a timer.
  static Future<void> _awaitListeners() => Future.delayed(Duration.zero);
}
