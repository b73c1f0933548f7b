import 'dart:async';
import 'dart:convert';
import 'dart:math';

import 'backoff.dart';
import 'exception.dart';
import 'identity.dart';
import 'link.dart';
import 'links.dart';
import 'op.dart';
import 'publish.dart';
import 'starts.dart';

/// What a [Hold] has now.
///
/// `subject` is the key's full subject, as lists have it; each connection has another, and null means that no node has
/// the key. `error` says why the cluster refuses the hold or its latest value, or why the hold has ended. A lost network
/// is not an error.
typedef Held = ({String? subject, TidewireException? error});

/// A key that exists while the client is connected.
final class Hold {
  Hold._(this._holds, this._key, this._value);

  final Holds _holds;
  final _Key _key;
  final _changes = StreamController<Held>.broadcast();
  String _value; // the fields of the op, as JSON
  Identity? _user; // It is set while the hold waits for a node to name its user again.
  var _isForNextUser = false; // It was made after a logout, and no user has been named since.
  Held _state = (subject: null, error: null);

  Held get state => _state;

  /// The [state] now, and after each change. It ends with the hold.
  Stream<Held> get states => Stream.multi((out) {
    out.add(_state);
    out.onCancel = _changes.stream.listen(out.add, onDone: out.close).cancel;
  });

  /// Replaces the value. Values that follow each other quickly may be skipped.
  void set({Object? data, String? text, List<int>? bytes}) {
    final value = _valueOf(data, text, bytes);
    if (value == _value || !_key.holds.remove(this)) return;
    _value = value;
    _key.wait = _holds._links.starts.newWait(_key.wait);
    _key.holds.add(this);
    _holds._sendSoon();
  }

  /// Lets go. The key is deleted, unless this client has another hold of the subject.
  void close() => _end(null);

  void _end(TidewireException? why) {
    if (!_key.holds.remove(this)) return;
    _show((subject: null, error: why));
    _changes.close();
    _holds._sendSoon();
  }

  void _show(Held state) {
    if (state.subject == _state.subject && state.error?.code == _state.error?.code) return;
    _changes.add(_state = state);
  }
}

const _loggedOut = TidewireException('unauthenticated', 'the user has logged out');

String _valueOf(Object? data, String? text, List<int>? bytes) {
  final fields = valueFields(data, text, bytes);
  if (fields.isEmpty) throw ArgumentError('A hold needs data, text or bytes: call close to let go');
  return jsonEncode(fields);
}

/// A subject that is held.
final class _Key {
  _Key(this.subject);

  final String subject;
  final holds = <Hold>{}; // the value of the last one counts
  final backoff = Backoff();
  TidewireException? error;
  String? previous; // the full subject on an earlier connection, until a node has been told to replace it
  Wait? wait; // It is set while a value is unsent, and has the deadline of the oldest such value.
  var needsUser = false; // its holds are a user's, so they are not sent without that user's token

  // Of the current connection.
  String? full; // the subject, while the node has the key
  String? sent; // the value that need not be sent again
  var waits = 0; // for answers and timers; nothing is sent meanwhile
  var isStuck = false; // another value would be refused too, and count as a bad request

  void show(String? full, TidewireException? error) {
    this.full = full;
    this.error = error;
    for (final hold in holds) {
      // Without its user, the key is about to be let go.
      hold._show((subject: error == _loggedOut ? null : full, error: error));
    }
  }
}

/// Brings the keys that the node has in line with those that the app holds.
final class Holds implements Rider {
  Holds(this._links);

  final Links _links;
  final _keys = <String, _Key>{};

  /// No hold is sent, so an app in the background that connects for its outbox does not seem to be there.
  var isPaused = false;

  var _hasUser = false; // the latest token has named somebody
  var _isLoggedOut = false; // The user's token went missing, and no user has been named since.
  var _isPolling = false; // a timer asks for a token
  final _pollBackoff = Backoff();
  final _retries = <void Function()>{}; // Each of these functions follows a backoff that still runs.

  Link get _link => _links.first;

  Hold hold(String subject, Object? data, String? text, List<int>? bytes) {
    final value = _valueOf(data, text, bytes);
    final key = _keys[subject] ??= _Key(subject);
    final hold = Hold._(this, key, value).._isForNextUser = _isLoggedOut;
    if (key.holds.isEmpty) key.needsUser = _hasUser;
    key
      ..wait = _links.starts.newWait(key.holds.isEmpty ? null : key.wait)
      ..holds.add(hold)
      ..show(key.full, key.error);
    _sendSoon();
    return hold;
  }

  /// More is known of the user. A token may be missing only for a moment, so the holds wait for their user's next one.
  void learned(Identity? earlier, {required bool isFinal}) {
    final login = _links.settings.login;
    _hasUser = login.hasToken && !login.current.isBlank;
    final isNamed = earlier != null || (isFinal && _hasUser);
    _isLoggedOut = (_isLoggedOut && !isNamed) || (!_hasUser && !login.current.isBlank);
    for (final hold in [..._keys.values.expand((key) => key.holds)]) {
      final user = hold._user ?? (hold._isForNextUser ? null : earlier);
      if (isNamed) hold._isForNextUser = false;
      hold._user = isFinal ? null : user;
      if (!isFinal || user == null || user.mayBe(login.current)) continue;
      hold
        .._key.previous = null
        .._end(const TidewireException('other_user', 'another user has logged in'));
    }
    if (_hasUser) _pollBackoff.reset();
    for (final key in _keys.values) {
      key.needsUser |= _hasUser;
      if (_hasUser || !key.needsUser) continue;
      key
        ..sent = null
        ..show(key.full, _loggedOut);
    }
    if (_keys.isNotEmpty) _sendSoon();
  }

  /// Ends the backoff of refused holds, because the user may just have got the permission.
  void retry() => [..._retries].forEach(_endBackoff);

  void _endBackoff(void Function() then) {
    if (_retries.remove(then)) then();
  }

  /// Ends all holds.
  void end(TidewireException why) {
    for (final hold in [..._keys.values.expand((key) => key.holds)]) {
      hold._end(why);
    }
  }

  /// A screen may close a hold and make the next one at once, and the key should outlast that.
  void _sendSoon() => scheduleMicrotask(_sendAll);

  void _sendAll() {
    _keys.removeWhere((_, key) => key.holds.isEmpty && key.full == null && key.waits == 0 && !key.isStuck);
    _keys.isEmpty ? _links.leave(_link, this) : _link.add(this);
  }

  @override
  void opened() {
    if (!isPaused) _keys.values.forEach(_send);
  }

  void _send(_Key key) {
    final isSuspended = key.needsUser && (!_hasUser || _link.hasLost(_links.settings.login.current));
    if (isSuspended && key.holds.isNotEmpty) _pollToken();
    final value = isSuspended ? null : key.holds.lastOrNull?._value;
    if (value == key.sent && value != null) key.wait = null;
    if (key.waits > 0 || (value == null ? key.full == null : key.isStuck || value == key.sent)) return;
    if (value != null && _links.starts.mustWait(key.wait)) return;
    if (value != null) key.wait = null;
    final op = {'op': 'hold', 'subject': key.subject, ...parseOp(value ?? '{}')};
    if (value != null && key.previous != null) op['previous'] = key.previous;
    key.sent = value;
    // The node would close the connection, again and again.
    if (utf8.encode(jsonEncode(op)).length + envelope > _link.maxFrameBytes) {
      return key.show(key.full, const TidewireException('too_large', 'the value is too large for a hold'));
    }
    key.waits++;
    _link.ask(op, (answer) {
      key.waits--;
      _answered(key, answer, hasValue: value != null);
      _sendAll();
    });
  }

  void _pollToken() {
    if (_isPolling) return;
    _isPolling = true;
    final calls = _links.settings.login.calls;
    _link.later(_pollBackoff.next(), () async {
      if (!_hasUser || _link.hasLost(_links.settings.login.current)) await _link.renew(after: calls);
      _isPolling = false;
      _sendAll();
    });
  }

  void _answered(_Key key, Op answer, {required bool hasValue}) {
    final wait = retryAfter(answer);
    if (answer['op'] == 'held' || (!hasValue && wait == null)) {
      key.backoff.reset();
      key.previous = null;
      key.show(hasValue ? answer['subject'] as String : null, key.needsUser && !_hasUser ? _loggedOut : null);
      if (!hasValue) _useRoom();
      return;
    }
    final error = TidewireException.from(answer);
    if (wait != null || error.code == 'forbidden' || error.code == 'unauthenticated') {
      _sendLater(key, wait);
    } else {
      key.isStuck = error.code != 'too_large';
    }
    key.show(key.full, error);
  }

  void _sendLater(_Key key, Duration? wait) {
    key
      ..sent = null
      ..waits += 1;
    final calls = _links.settings.login.calls;
    Future<void> again() async {
      // A fresher token may have the permission.
      if (wait == null && key.holds.isNotEmpty) await _link.renew(after: calls);
      key.waits = max(0, key.waits - 1); // the connection may have ended just after the renewal
      _sendAll();
    }

    if (wait != null) return _link.later(wait, again);
    _retries.add(again);
    _link.later(key.backoff.next(), () => _endBackoff(again));
  }

  /// The node has one key less, so one that was too many may fit.
  void _useRoom() {
    for (final key in _keys.values.where((key) => key.error?.code == 'limit')) {
      key
        ..isStuck = false
        ..sent = null;
    }
  }

  @override
  void heard(String frame, Op op) {
    final key = op['op'] == 'unheld' ? _keys[op['subject']] : null;
    if (key == null) return;
    final isBadValue = retryAfter(op) == null && const {'bad_request', 'too_large'}.contains(op['reason']);
    if (!isBadValue) _sendLater(key, retryAfter(op));
    key.show(null, TidewireException('${op['reason']}', 'the node has ended the hold of ${key.subject}'));
    _useRoom();
    _sendAll();
  }

  @override
  void broke(int? closeCode) {
    _isPolling = false;
    _retries.clear();
    for (final key in _keys.values) {
      key
        ..previous = key.full ?? key.previous
        ..sent = null
        ..waits = 0
        ..isStuck = false
        ..show(null, key.error);
    }
    _sendSoon();
  }

  @override
  void onDelayed(TidewireException error) {}
}
