import 'dart:async';
import 'dart:collection';

import 'cursor.dart';
import 'event.dart';
import 'exception.dart';
import 'links.dart';
import 'list.dart';
import 'outbox.dart';
import 'platform.dart';
import 'publish.dart';
import 'records.dart';
import 'snapshot.dart';
import 'store.dart';
import 'transport.dart';

/// The client of one user. After a login or a logout, [close] it and make another one.
final class Tidewire {
  /// Makes a client, which connects when there is something to do.
  ///
  /// [nodes] are addresses such as `wss://live.example.com/ws`. The client starts with any of them, or with the first
  /// if [inOrder]. It waits at most [maxBackoff] between attempts. It calls [token] for each connection, and before a
  /// token expires. With a [store], lists and publishes outlive the process.
  Tidewire(
    List<String> nodes, {
    FutureOr<String?> Function()? token,
    Store? store,
    Transport? transport,
    bool inOrder = false,
    Duration maxBackoff = const Duration(seconds: 20),
  }) {
    final urls = [...nodes.map(Uri.parse)];
    if (urls.isEmpty || !urls.every((url) => url.isScheme('ws') || url.isScheme('wss'))) {
      throw ArgumentError.value(nodes, 'nodes', 'Name addresses such as wss://live.example.com/ws');
    }
    _shelf = Shelf(store, _report);
    _links = Links((
      nodes: urls,
      inOrder: inOrder,
      maxBackoff: maxBackoff,
      token: token,
      transport: transport ?? defaultTransport(),
      report: _report,
    ));
    _lists = Lists(_links, _shelf);
    _outbox = Outbox(_links, _shelf);
  }

  late final Shelf _shelf;
  late final Links _links;
  late final Lists _lists;
  late final Outbox _outbox;
  final _records = <Records>{};
  late final StreamController<TidewireException> _errors = StreamController.broadcast(onListen: _reportUnheard);
  final _unheard = Queue<TidewireException>();
  var _isClosed = false;

  /// What the client copes with by itself, and each refused publish, also one of an earlier process.
  ///
  /// Refusals and failures of the store that nobody has heard wait for the next listener: the last 1,000.
  Stream<TidewireException> get errors => _errors.stream;

  void _report(TidewireException error) {
    if (_errors.isClosed) return;
    if (_errors.hasListener) return _errors.add(error);
    if (error.mid != null || error.code == 'storage') _unheard.add(error);
    if (_unheard.length > 1000) _unheard.removeFirst();
  }

  void _reportUnheard() {
    while (_unheard.isNotEmpty) {
      _errors.add(_unheard.removeFirst());
    }
  }

  /// The newest record of each key of [subject]: the stored ones at once, then the current ones, then each change.
  ///
  /// With a [filter] such as `state=open|paid,total>100`, only records that match. With a [limit] of 1 to 1,000 the
  /// list starts with that many, and [LiveList.more] loads as many again. The node sends at most one change of each key
  /// in [conflate].
  LiveList list(
    String subject, {
    String? filter,
    Order order = Order.key,
    int? limit,
    Duration conflate = Duration.zero,
  }) {
    if (limit != null) RangeError.checkValueInInterval(limit, 1, 1000, 'limit');
    return _lists.list((subject: subject, filter: _orNull(filter), order: order, limit: limit, conflate: conflate));
  }

  /// Every record of [subject] once, each partition in order, over any break. Each listener has its own subscription.
  ///
  /// It starts after [resume], or else with the newest [history] records. With [left], a record that does not match the
  /// [filter] any more comes as a null. The stream ends with a [TidewireException] if the cluster refuses it.
  Stream<Event> records(
    String subject, {
    int history = 0,
    Cursor? resume,
    String? filter,
    bool left = false,
    Duration conflate = Duration.zero,
  }) {
    final fields = {
      if (_orNull(filter) != null) 'filter': filter,
      if (left) 'left': true,
      if (conflate > Duration.zero) 'conflate_ms': conflate.inMilliseconds,
    };
    return Stream.multi((out) {
      if (_isClosed) return out.close().ignore();
      final queue = StreamController<Event>();
      final records = Records(_links, subject, fields, history, resume, queue);
      _records.add(records..attach());
      final taking = queue.stream.listen(
        (event) {
          records.taken(event);
          out.addSync(event);
        },
        onError: out.addErrorSync,
        onDone: out.closeSync,
      );
      out
        ..onPause = taking.pause
        ..onResume = taking.resume
        ..onCancel = () {
          _records.remove(records..close());
          return taking.cancel();
        };
    });
  }

  /// Stores a record, and sends it until Kafka has it once. Publishes to one subject keep their order.
  ///
  /// The value is [data] as JSON, [text] or [bytes]. Without any, the record deletes its key. The same [mid] is the
  /// same record; the default is random. Fails with a [TidewireException].
  Future<Acked> publish(
    String subject, {
    Object? data,
    String? text,
    List<int>? bytes,
    Map<String, String>? headers,
    String? mid,
    Ack ack = Ack.kafka,
  }) => _outbox.add(pubOp(subject, data: data, text: text, bytes: bytes, headers: headers, mid: mid, ack: ack));

  /// The publishes that are stored and not answered, oldest first: now, and after each change.
  Stream<List<Pending>> get pending => _outbox.pending;

  /// Disconnects and saves. Call it when the app goes to the background.
  Future<void> pause() {
    _links.pause();
    return _shelf.idle;
  }

  /// Connects at once, and asks again for refused lists. Call it when the app is shown or the network has changed.
  void resume() {
    if (_isClosed) return;
    _links.resume();
    _lists.retry();
  }

  /// Ends all streams, and completes when the store is not used any more. The outbox stays there.
  Future<void> close() async {
    _isClosed = true;
    _links.pause();
    _lists.close();
    for (final records in [..._records]) {
      records.close();
    }
    await _outbox.close();
    await _shelf.idle;
    _errors.close().ignore();
  }

  static String? _orNull(String? filter) => filter == '' ? null : filter;
}
