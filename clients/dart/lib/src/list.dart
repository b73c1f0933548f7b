import 'dart:async';

import 'exception.dart';
import 'feed.dart';
import 'links.dart';
import 'list_cache.dart';
import 'op.dart';
import 'publish.dart';
import 'snapshot.dart';
import 'stored_list.dart';
import 'subject.dart';

/// The current records of a subject. The first listener starts the list, and the last one ends it.
///
/// Each listener gets the latest snapshot first. One that has paused gets only the newest when it resumes.
final class LiveList extends Stream<Snapshot> {
  LiveList._(this._lists, this._query);

  final Lists _lists;
  final Query _query;

  /// Loads the next page as soon as the list is connected.
  ///
  /// Completes when the listeners have the page or an error, or when nobody listens any more. It never fails. A listener
  /// that has paused, as `await for` does during its body, gets the page when it resumes.
  Future<void> more() => _lists._feeds[_query]?.more() ?? Future.value();

  /// Publishes as the client does, and completes when the listeners have the result, as for [more].
  ///
  /// Throws an [ArgumentError] if [subject] is not in the list.
  Future<Acked> publish(
    String subject, {
    Object? data,
    String? text,
    List<int>? bytes,
    Map<String, String>? headers,
    String? mid,
    Duration? expires,
  }) {
    if (!covers(_query.subject, subject)) {
      throw ArgumentError.value(
        subject,
        'subject',
        "It is not in the list ${_query.subject}: use the client's publish",
      );
    }
    final op = pubOp(subject, data: data, text: text, bytes: bytes, headers: headers, mid: mid, ack: Ack.replicated);
    return _lists._publishInto(_query, op, expires);
  }

  /// Deletes the stored lists that this one's subject covers, with any options.
  ///
  /// One that is live stays on the screen, and is not stored until it starts anew. Fails with a [TidewireException] if
  /// the store does.
  Future<void> forget() => _lists._forget(_query.subject);

  @override
  bool get isBroadcast => true;

  @override
  StreamSubscription<Snapshot> listen(
    void Function(Snapshot)? onData, {
    Function? onError,
    void Function()? onDone,
    bool? cancelOnError,
  }) => Stream<Snapshot>.multi(
    (out) => _lists._serve(_query, out),
  ).listen(onData, onError: onError, onDone: onDone, cancelOnError: cancelOnError);

  /// Lists of one client with the same options are equal, so a `StreamBuilder` keeps its subscription over builds.
  @override
  bool operator ==(Object other) => other is LiveList && other._lists == _lists && other._query == _query;

  @override
  int get hashCode => _query.hashCode;
}

/// The lists of a client that have listeners.
final class Lists {
  Lists(this._links, this._listCache, this._publish);

  final Links _links;
  final Future<Acked> Function(Op, Duration? expires) _publish;
  ListCache _listCache;
  final _feeds = <Query, Feed>{};
  final _listeners = <Feed, int>{};
  var _isClosed = false;

  LiveList list(Query query) => LiveList._(this, query);

  void retry() {
    for (final feed in _feeds.values) {
      feed.retry();
    }
  }

  /// Saves and confirms all lists. They still have listeners, so the app has survived their rows.
  void save() {
    for (final feed in _feeds.values) {
      feed.cache
        ..save()
        ..confirm();
    }
  }

  /// Drops all rows, and starts the lists again with the stored ones of [listCache].
  void restart(ListCache listCache) {
    _listCache = listCache;
    for (final feed in _feeds.values) {
      feed.restart(listCache);
    }
  }

  void close({required bool empty}) {
    _isClosed = true;
    for (final feed in _feeds.values) {
      empty ? feed.empty() : feed.cache.confirm();
      feed.close();
    }
    _feeds.clear();
  }

  /// Deletes every copy that may have rows of [subject]. A list that is live has its own permission.
  void _revoke(String subject) {
    final spared = <String>{};
    for (final feed in _feeds.values.where((feed) => overlap(feed.subject, subject))) {
      feed.isLive ? spared.add(queryText(feed.query)) : feed.empty();
    }
    _listCache.purge((query) => overlap(query.subject, subject) && !spared.contains(queryText(query))).ignore();
  }

  Future<void> _forget(String subject) async {
    if (_isClosed) throw const TidewireException('closed', 'the client is closed');
    for (final feed in _feeds.values.where((feed) => covers(subject, feed.subject))) {
      if (!feed.isLive) feed.empty();
      feed.cache.isForgotten = true;
    }
    await _listCache.purge((query) => covers(subject, query.subject));
  }

  Future<Acked> _publishInto(Query query, Op op, Duration? expires) async {
    if (_isClosed) return _publish(op, expires);
    final feed = _join(query);
    try {
      final acked = await _publish(op, expires);
      if (acked.position case final position?) await feed.reach(position);
      return acked;
    } finally {
      _leave(feed);
    }
  }

  Feed _join(Query query) {
    final feed = _feeds[query] ?? _covering(query) ?? Feed(_links, _listCache, query, _revoke);
    _feeds[feed.query] = feed;
    _listeners.update(feed, (n) => n + 1, ifAbsent: () => 1);
    return feed..retry();
  }

  void _leave(Feed feed) {
    if (_listeners.update(feed, (n) => n - 1) > 0) return;
    _listeners.remove(feed);
    _feeds.remove(feed.query);
    feed.close();
  }

  void _serve(Query query, MultiStreamController<Snapshot> out) {
    if (_isClosed) return out.close().ignore();
    final feed = _join(query);
    final changes = feed.snapshots.listen(null);
    Snapshot? given;
    void leave() {
      changes.cancel();
      _leave(feed);
    }

    void give() {
      final latest = feed.latest;
      if (latest == null || latest == given || out.isClosed) return;
      if (feed.query != query && feed.isRefused) {
        leave();
        return _serve(query, out); // the user may have the permission for this one key
      }
      given = latest;
      out.add(feed.query == query ? latest : _only(query.subject, latest));
    }

    changes
      ..onData((_) => out.isPaused ? null : give())
      ..onDone(() {
        give(); // a listener that has paused must not keep the rows from before a logout
        out.close();
      });
    out
      ..onResume = give
      ..onCancel = leave;
    give();
  }

  /// Returns a list that has the one key of [query]. A detail screen then needs no second connection.
  Feed? _covering(Query query) {
    if (!isOneKey(query.subject) || query.filter != null) return null;
    bool hasIt(Feed feed) => switch (feed.query) {
      (:final subject, filter: null, order: _, limit: null, :final conflate, :final isStored)
          when isStored == query.isStored =>
        covers(subject, query.subject) && conflate <= query.conflate && feed.latest?.error == null,
      _ => false,
    };
    return _feeds.values.where(hasIt).firstOrNull;
  }

  static Snapshot _only(String subject, Snapshot all) => Snapshot(
    records: Map.unmodifiable({
      for (final message in all.records.values)
        if (message.subject == subject) subject: message,
    }),
    isLive: all.isLive,
    asOf: all.asOf,
    error: all.error,
  );
}
