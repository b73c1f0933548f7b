import 'dart:async';

import 'backoff.dart';
import 'fallback.dart';
import 'list_cache.dart';
import 'rows.dart';
import 'snapshot.dart';
import 'stored_list.dart';
import 'subject.dart';

/// What the device has of an open list: it loads and saves the rows, and decides what is shown until the list is live.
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

  /// Is shown in place of [rows].
  Fallback? fallback;

  /// The stored rows may have broken the screen last time, so they wait for the node to replace them.
  var isWithheld = false;

  /// Nothing is saved any more.
  late var isForgotten = !_query.isStored;

  Rows get rows => _list.rows;

  Future<void> load() async {
    if (!_query.isStored) return;
    final found = await _listCache.userStore.attempt(() => _listCache.open(_query));
    if (_isClosed) return;
    if (found != null) {
      _list = found.list;
      shorten();
      isWithheld = found.wasUnconfirmed;
      _confirmTimer = isWithheld ? Timer(_withholdAtMost, _reveal) : Timer(_confirmAfter, confirm);
    }
    // If the store has failed, borrowing finds the list's own copy later.
    _mayFallBack = _listCache.userStore.exists && (found == null || isOneKey(_query.subject));
    if (_mayFallBack) _fallbackTimer = Timer(_fallbackAfter, () => _listCache.userStore.runWithRetry(_findFallback));
  }

  /// Turns rows that have grown far beyond the limit into a preview, and returns whether it did.
  bool shorten() {
    final limit = _query.limit;
    if (limit == null || rows.length <= 3 * limit) return false;
    fallback = Fallback.of(_list, _query);
    _list = StoredList(_query);
    return true;
  }

  /// No node will answer soon, so anything is better than an empty screen.
  void goOffline() {
    if (_isOffline || _isClosed) return;
    _isOffline = true;
    _fallbackTimer?.cancel();
    if (_mayFallBack) _listCache.userStore.runWithRetry(_findFallback);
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

  /// Notes that the screen has survived the stored rows.
  void confirm() {
    if (_confirmTimer == null || isWithheld) return;
    _confirmTimer?.cancel();
    _confirmTimer = null;
    _listCache.userStore.attempt(() => _listCache.recordUse(_query, isOpen: true, isUnconfirmed: false));
  }

  Future<void> _findFallback() async {
    if (!_mayFallBack) return;
    final found = await _listCache.findFallback(_query, after: fallback?.asOf ?? rows.asOf, includeUnconfirmed: _isOffline);
    if (found == null || !_mayFallBack) return;
    fallback = found;
    _onChange();
  }

  void saveSoon() {
    if (!_listCache.userStore.exists || _listCache.userStore.isLocked || isForgotten || _isClosed) return;
    _isUnsaved = true;
    _saving ??= Timer(_savePause, save);
  }

  Future<void> save() async {
    _saving?.cancel();
    _saving = null;
    if (!_isUnsaved) return;
    _isUnsaved = false;
    final isKept = await _listCache.userStore.attempt(() async => isForgotten || await _listCache.save(_list));
    // A list for which there is no room is written whole each time.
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
    if (!isForgotten) _listCache.userStore.attempt(() => _listCache.recordUse(_query, isOpen: false));
  }
}
