import 'dart:async';

import 'backoff.dart';
import 'fallback.dart';
import 'list_cache.dart';
import 'rows.dart';
import 'snapshot.dart';
import 'stored_list.dart';
import 'subject.dart';

/// Loads and saves one open list, and decides what it shows until it is live.
///
/// A cached row may crash the app at every launch, before the network can replace it. So a list is marked as
/// unconfirmed before it is shown, and confirmed once the app has survived that.
final class CacheHandle {
  CacheHandle(this._listCache, this._query, this._onChange) : _list = StoredList(_query);

  static const _saveEvery = Duration(seconds: 2);
  static const _fallbackAfter = Duration(seconds: 1);
  static const _confirmAfter = Duration(seconds: 2);
  static const _withholdAtMost = Duration(seconds: 10);

  final ListCache _listCache;
  final Query _query;
  final void Function() _onChange;
  final _backoff = Backoff();
  StoredList _list;
  Timer? _saving, _fallbackTimer, _confirmTimer;
  var _savePause = _saveEvery;
  var _isUnsaved = false, _isOffline = false, _isClosed = false;
  var _mayFallBack = false;

  /// These rows are shown in place of [rows].
  Fallback? fallback;

  /// The cached rows are unconfirmed, so they are not shown while the list waits for the node.
  var isWithheld = false;

  /// The list is not saved any more.
  late var isForgotten = !_query.isStored;

  Rows get rows => _list.rows;

  Future<void> load() async {
    if (!_query.isStored) return;
    final found = await _listCache.attempt(() => _listCache.open(_query));
    if (_isClosed) return;
    if (found != null) {
      _list = found.list;
      shorten();
      isWithheld = found.wasUnconfirmed;
      _confirmTimer = isWithheld ? Timer(_withholdAtMost, _reveal) : Timer(_confirmAfter, confirm);
    }
    // If the load has failed, the search for a fallback also finds the list itself.
    _mayFallBack = _listCache.userStore.exists && (found == null || isOneKey(_query.subject));
    if (_mayFallBack) _fallbackTimer = Timer(_fallbackAfter, () => _listCache.runWithRetry(_findFallback));
  }

  /// Turns rows that have grown far beyond the limit into a fallback, and returns whether it did.
  bool shorten() {
    final limit = _query.limit;
    if (limit == null || rows.length <= 3 * limit) return false;
    fallback = Fallback.of(_list, _query);
    _list = StoredList(_query);
    return true;
  }

  /// Shows unconfirmed or fallback rows, because no node will answer soon.
  void goOffline() {
    if (_isOffline || _isClosed) return;
    _isOffline = true;
    _fallbackTimer?.cancel();
    if (_mayFallBack) _listCache.runWithRetry(_findFallback);
    _reveal();
  }

  void endFallback() {
    _mayFallBack = false;
    _fallbackTimer?.cancel();
    fallback = null;
    isWithheld = false;
  }

  void _reveal() {
    if (!isWithheld) return;
    isWithheld = false;
    _confirmTimer?.cancel();
    _confirmTimer = Timer(_confirmAfter, confirm);
    _onChange();
  }

  /// Records that the app has survived showing the stored rows.
  void confirm() {
    if (_confirmTimer == null || isWithheld) return;
    _confirmTimer?.cancel();
    _confirmTimer = null;
    _listCache.attempt(() => _listCache.recordUse(_query, isOpen: true, isUnconfirmed: false));
  }

  Future<void> _findFallback() async {
    if (!_mayFallBack) return;
    final found = await _listCache.findFallback(
      _query,
      after: fallback?.asOf ?? rows.asOf,
      includeUnconfirmed: _isOffline,
    );
    if (found == null || !_mayFallBack) return;
    fallback = found;
    _onChange();
  }

  void saveSoon() {
    if (!_listCache.userStore.exists || _listCache.userStore.isHidden || isForgotten || _isClosed) return;
    _isUnsaved = true;
    _saving ??= Timer(_savePause, save);
  }

  Future<void> save() async {
    _saving?.cancel();
    _saving = null;
    if (!_isUnsaved) return;
    _isUnsaved = false;
    final isKept = await _listCache.attempt(() async => isForgotten || await _listCache.save(_list));
    // A list that does not fit would be written in full each time, so its saves back off.
    if (isKept == true) _backoff.reset();
    _savePause = isKept == true ? _saveEvery : _saveEvery + _backoff.next();
    if (isKept == null) saveSoon();
  }

  void close() {
    save();
    _isClosed = true;
    _mayFallBack = false;
    _fallbackTimer?.cancel();
    _confirmTimer?.cancel();
    if (!isForgotten) _listCache.attempt(() => _listCache.recordUse(_query, isOpen: false));
  }
}
