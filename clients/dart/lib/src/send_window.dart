import 'dart:math';

/// Limits the bytes of a connection's unanswered publishes.
///
/// On a slow link the pongs would wait behind an upload, and lists would go stale. So the window grows only while
/// answers come quickly.
final class SendWindow {
  static const _minBytes = 2 << 10, _maxBytes = 256 << 10;
  static const _quickMs = 300;

  var _limit = _minBytes, _used = 0;

  /// The window has kept a publish waiting since it was last empty. Otherwise a quick answer says nothing about a
  /// larger one.
  var _hasLimited = false;

  int get limit => _limit;

  /// Returns whether a publish of [size] bytes fits beside the unanswered ones.
  bool admits(int size) {
    final fits = _used + size <= _limit;
    if (!fits) _hasLimited = true;
    return fits;
  }

  void take(int size) => _used += size;

  /// Frees the room of an attempt. [ackedAfterMs] is null unless its answer was `acked`.
  void release(int size, {int? ackedAfterMs}) {
    if (ackedAfterMs != null && ackedAfterMs > _quickMs) {
      _limit = max(_minBytes, _limit ~/ 2);
    } else if (ackedAfterMs != null && _hasLimited) {
      _limit = min(_maxBytes, _limit + size);
    }
    _used -= size;
    if (_used == 0) _hasLimited = false;
  }
}
