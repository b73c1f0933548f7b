import 'environment.dart';
import 'send_window.dart';

/// Decides which publishes of one connection may be sent before the answers to earlier ones of their subject. The rules
/// are in "Keep several publishes in flight" of clients/README.md.
final class Pipeline {
  Pipeline({required this.isSupported});

  static const _maxAttempts = 16;

  /// The node knows `follows` and `expires`.
  final bool isSupported;

  final _window = SendWindow();
  final _queues = <String, _Queue>{};

  /// These fields add at most so many bytes to a frame.
  int get envelope => isSupported ? 32 : 0;

  bool isPipelined(String subject) => isSupported && (_queues[subject]?.isPipelined ?? false);

  /// Returns whether a publish may follow the earlier ones of its subject, which must all be in flight.
  bool admits(String subject, int size) =>
      isPipelined(subject) && _queues[subject]!.attempts.length < _maxAttempts && _window.admits(size);

  /// Reserves room for an attempt. With [isBehind] it follows the subject's latest one.
  Attempt begin(String subject, int size, {required bool isBehind}) {
    final queue = _queues[subject] ??= _Queue();
    final attempt = Attempt._(queue, _window, size, isBehind);
    queue.attempts.add(attempt);
    _window.take(size);
    return attempt;
  }

  /// Forgets the subjects that have no publishes any more, so that their number stays bounded.
  void retain(Set<String> subjects) =>
      _queues.removeWhere((subject, queue) => queue.attempts.isEmpty && !subjects.contains(subject));
}

final class _Queue {
  final attempts = <Attempt>{}; // These have no answer yet.
  var isPipelined = false;
  var errors = 0; // So many answers were not `acked`.
  int? lastId; // This is the id of the latest attempt, until that has its answer.
}

/// An attempt lasts from before it is stored until it is answered or cancelled.
final class Attempt {
  Attempt._(this._queue, this._window, this._size, this._isBehind) : _errorsBefore = _queue.errors;

  final _Queue _queue;
  final SendWindow _window;
  final int _size, _errorsBefore;
  final bool _isBehind;
  late final int _id, _sentAt;

  bool get _isBeforeError => _errorsBefore != _queue.errors;

  /// An earlier publish has failed while this attempt was being stored, so sending it could change their order.
  bool get isObsolete => _isBehind && _isBeforeError;

  int? get follows => _isBehind ? _queue.lastId : null;

  void sent(int id) {
    _queue.lastId = _id = id;
    _sentAt = uptimeMs();
  }

  void cancel() {
    _queue.attempts.remove(this);
    _window.release(_size);
  }

  void answered({required bool isAcked}) {
    _queue.attempts.remove(this);
    _window.release(_size, ackedAfterMs: isAcked ? uptimeMs() - _sentAt : null);
    if (_queue.lastId == _id) _queue.lastId = null;
    if (!isAcked) _queue.errors++;
    // The node will skip the unanswered attempts from before an error, so no new one may pass them.
    _queue.isPipelined = !_isBeforeError && !_queue.attempts.any((other) => other._isBeforeError);
  }
}
