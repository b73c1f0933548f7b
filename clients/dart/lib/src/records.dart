import 'dart:async';
import 'dart:math';

import 'cursor.dart';
import 'event.dart';
import 'exception.dart';
import 'message.dart';
import 'op.dart';
import 'scrollback.dart';
import 'starts.dart';
import 'subscription.dart';

/// Returns `since` of a `sub`. A duration is left to the node, because the device's clock may be wrong.
Object sinceField(DateTime? time, Duration? ago) {
  if (ago == null) return max(0, time!.millisecondsSinceEpoch);
  if (time != null) throw ArgumentError('Pass either since or sinceAgo');
  if (ago <= Duration.zero) throw ArgumentError.value(ago, 'sinceAgo', 'Pass a positive duration');
  return '${(ago.inMicroseconds / Duration.microsecondsPerSecond).ceil()}s';
}

/// A subscription to every record, for one listener.
///
/// `await for` pauses a stream for each event, so a pause ends nothing. Only when too much waits does it leave the node,
/// and it resumes when half of that is taken.
final class Records extends Subscription implements Starter {
  Records(super.links, super.subject, this._fields, this._start, Cursor? resume, this._out, this._onDelayed) {
    at = resume;
    if (resume == null) _asked = const ['since', 'last'].where(_start.containsKey).firstOrNull;
    if (resume == null && _asked != 'since') links.starts.add(this);
  }

  static const _maxWaiting = 8 << 20; // as _size counts

  final Op _fields;
  final Op _start; // These fields say where a `sub` without a vector starts.
  final StreamSink<Event> _out;
  final void Function(TidewireException)? _onDelayed;
  late final scrollback = Scrollback(this);
  var _waiting = 0;
  var _isOver = false;
  String? _asked; // The first `subbed` must confirm this field of [_start].
  var _isPutOff = false; // A node has refused the subscription or its connection since the last `sub`.

  /// It is not enough that the `sub` is sent first: if its answer is lost, the next one starts later.
  @override
  bool get delaysWrites => !_isPutOff && link?.isRefused != true;

  @override
  void opened() {
    super.opened();
    if (isAsked) _isPutOff = false;
  }

  static int _size(Event event) => 1024 + (event is Received ? event.message.frame.length : 0);

  /// The listener has got [event].
  void taken(Event event) {
    _waiting -= _size(event);
    if (link == null && !_isOver && _waiting <= _maxWaiting / 2) attach();
  }

  void _emit(Event event) {
    _out.add(event);
    _waiting += _size(event);
    if (_waiting > _maxWaiting) detach();
  }

  @override
  Op request() => {..._fields, if (at == null) ..._start};

  @override
  void onSubbed(Op answer, String? gap) {
    links.starts.remove(this);
    scrollback.begin(at!, answer, isRestart: gap == 'refused');
    final reason = _asked == null ? gap : _startGap(_asked!, answer);
    _asked = null;
    if (reason != null) return _emit(Gap(at!, reason));
    if (answer['recovered'] == true) _emit(Recovered(at!));
  }

  String? _startGap(String field, Op answer) {
    if (answer['${field}_limited'] case final reason?) {
      // These reasons name the start of what the cluster serves, so nothing is lost.
      return field == 'last' && const ['start', 'limit'].contains(reason) ? null : '${field}_$reason';
    }
    // A node ignores a time that it cannot read, and says why in a warning.
    return field == 'since' && answer[field] == null ? 'since_unsupported' : null;
  }

  @override
  void onMessage(Message message) => _emit(Received(at!, message));

  @override
  void onProgress(Op op) {
    if (op['op'] == 'live') _emit(Live(at!));
    if (op['op'] == 'gap') _emit(Gap(at!, '${op['reason']}'));
  }

  @override
  void onDelayed(TidewireException error) {
    // If the connection of the writes is refused, they lose nothing by waiting.
    if (link != links.first || links.first.isReady) _isPutOff = true;
    links.starts.wake();
    // The app's code may throw, or close the client.
    scheduleMicrotask(() => _isOver ? null : _onDelayed?.call(error));
  }

  @override
  void onRefused(TidewireException error) {
    _out.addError(error);
    scrollback.end(error);
    close();
  }

  @override
  void close() {
    _isOver = true;
    scrollback.end(Scrollback.closed);
    links.starts.remove(this);
    detach();
    _out.close();
  }
}
