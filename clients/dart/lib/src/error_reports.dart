import 'dart:async';
import 'dart:collection';

import 'exception.dart';

/// Passes a client's errors to the app, and keeps the important ones while nobody listens.
final class ErrorReports {
  static const _maxUnheard = 1000;

  late final StreamController<TidewireException> _errors = StreamController.broadcast(onListen: _reportUnheard);
  final _unheard = Queue<TidewireException>();
  final _isLoss = Expando<bool>();

  /// A listener is being told of a lost publish. If the loss of one that it makes now were reported too, that could
  /// repeat for ever.
  var isReportingLoss = false;

  late final stream = Stream<TidewireException>.multi(isBroadcast: true, (out) {
    final taking = _errors.stream.listen((error) {
      isReportingLoss = _isLoss[error] ?? false;
      out.addSync(error);
      isReportingLoss = false;
    }, onDone: out.closeSync);
    out
      ..onPause = taking.pause
      ..onResume = taking.resume
      ..onCancel = taking.cancel;
  });

  void report(TidewireException error) {
    if (_errors.isClosed) return;
    if (_errors.hasListener) return _errors.add(error);
    // A store that keeps failing must not push out the refusals.
    final isNews = !_unheard.any((old) => old.message == error.message);
    if (error.mid != null || (isNews && const {'storage', 'other_user'}.contains(error.code))) _unheard.add(error);
    if (_unheard.length > _maxUnheard) _unheard.removeFirst();
  }

  /// Reports a publish that has failed, and is neither kept as refused nor stored.
  void reportLoss(TidewireException error) {
    _isLoss[error] = true;
    report(error);
  }

  void _reportUnheard() {
    while (_unheard.isNotEmpty) {
      _errors.add(_unheard.removeFirst());
    }
  }

  void close() => _errors.close().ignore();
}
