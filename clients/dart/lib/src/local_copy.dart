import 'dart:async';

import 'backoff.dart';
import 'catalog.dart';
import 'preview.dart';
import 'rows.dart';
import 'snapshot.dart';
import 'stored_list.dart';
import 'subject.dart';

/// What the device has of an open list: it loads and saves the rows, and decides what is shown until the list is live.
final class LocalCopy {
  LocalCopy(this._catalog, this._query, this._onChange) : _list = StoredList(_query);

  static const _saveEvery = Duration(seconds: 2);
  static const _borrowAfter = Duration(seconds: 1);
  static const _trustAfter = Duration(seconds: 2);
  static const _longestHold = Duration(seconds: 10);

  final Catalog _catalog;
  final Query _query;
  final void Function() _onChange;
  final _backoff = Backoff();
  StoredList _list;
  Timer? _saving, _borrowing, _probation;
  var _savePause = _saveEvery;
  var _isUnsaved = false, _isOffline = false, _isClosed = false;
  var _mayBorrow = false;

  /// Is shown in place of [rows].
  Preview? preview;

  /// The stored rows may have broken the screen last time, so they wait for the node to replace them.
  var isHeld = false;

  /// Nothing is saved any more.
  late var isForgotten = !_query.isStored;

  Rows get rows => _list.rows;

  Future<void> load() async {
    if (!_query.isStored) return;
    final found = await _catalog.shelf.attempt(() => _catalog.open(_query));
    if (_isClosed) return;
    if (found != null) {
      _list = found.list;
      shorten();
      isHeld = found.wasSuspect;
      _probation = isHeld ? Timer(_longestHold, _reveal) : Timer(_trustAfter, trust);
    }
    // If the store has failed, borrowing finds the list's own copy later.
    _mayBorrow = _catalog.shelf.exists && (found == null || isOneKey(_query.subject));
    if (_mayBorrow) _borrowing = Timer(_borrowAfter, () => _catalog.shelf.insist(_borrow));
  }

  /// Turns rows that have grown far beyond the limit into a preview, and returns whether it did.
  bool shorten() {
    final limit = _query.limit;
    if (limit == null || rows.length <= 3 * limit) return false;
    preview = Preview.of(_list, _query);
    _list = StoredList(_query);
    return true;
  }

  /// No node will answer soon, so anything is better than an empty screen.
  void goOffline() {
    if (_isOffline || _isClosed) return;
    _isOffline = true;
    _borrowing?.cancel();
    if (_mayBorrow) _catalog.shelf.insist(_borrow);
    _reveal();
  }

  void endPreview() {
    _mayBorrow = false;
    _borrowing?.cancel();
    preview = null;
    isHeld = false;
  }

  void _reveal() {
    if (!isHeld) return;
    isHeld = false;
    _probation?.cancel();
    _probation = Timer(_trustAfter, trust);
    _onChange();
  }

  /// Notes that the screen has survived the stored rows.
  void trust() {
    if (_probation == null || isHeld) return;
    _probation?.cancel();
    _probation = null;
    _catalog.shelf.attempt(() => _catalog.note(_query, isOpen: true, isSuspect: false));
  }

  Future<void> _borrow() async {
    if (!_mayBorrow) return;
    final found = await _catalog.borrow(_query, after: preview?.asOf ?? rows.asOf, evenSuspect: _isOffline);
    if (found == null || !_mayBorrow) return;
    preview = found;
    _onChange();
  }

  void saveSoon() {
    if (!_catalog.shelf.exists || _catalog.shelf.isLocked || isForgotten || _isClosed) return;
    _isUnsaved = true;
    _saving ??= Timer(_savePause, save);
  }

  Future<void> save() async {
    _saving?.cancel();
    _saving = null;
    if (!_isUnsaved) return;
    _isUnsaved = false;
    final isKept = await _catalog.shelf.attempt(() async => isForgotten || await _catalog.save(_list));
    // A list for which there is no room is written whole each time.
    if (isKept == true) _backoff.reset();
    _savePause = isKept == true ? _saveEvery : _saveEvery + _backoff.next();
    if (isKept == null) saveSoon();
  }

  void close() {
    save();
    _isClosed = true;
    _mayBorrow = false;
    _borrowing?.cancel();
    _probation?.cancel();
    if (!isForgotten) _catalog.shelf.attempt(() => _catalog.note(_query, isOpen: false));
  }
}
