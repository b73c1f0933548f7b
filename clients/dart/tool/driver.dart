// Plays an app for the tests: see testdata/phones/README.md.
import 'dart:async';
import 'dart:convert';
import 'dart:io';
import 'dart:typed_data';

import 'package:tidewire/tidewire.dart';

import 'faulty_store.dart';

typedef Json = Map<String, Object?>;

late Tidewire client;
late FaultyStore faulty;
final lists = <String, LiveList>{};
final shown = <String, Snapshot>{}; // Each list's listener has got this snapshot last.
final streams = <String, Stream<Event>>{};
final holds = <String, Hold>{};
final handles = <String, KeepConnected>{};
final listeners = <String, StreamSubscription<void>>{};

Future<void> main() async {
  await for (final line in stdin.transform(utf8.decoder).transform(const LineSplitter())) {
    final command = jsonDecode(line) as Json;
    await obey(
      command['do'] as String,
      command['name'] as String,
      command['subject'] as String,
      command['options'] as Json,
    );
    say('driver', 'done');
  }
  exit(0);
}

void say(String name, String what, [Json fields = const {}]) =>
    stdout.add(utf8.encode('${jsonEncode({'name': name, 'what': what, 'fields': fields})}\n'));

Json failure(Object error) => {
  'code': (error as TidewireException).code,
  'message': error.message,
  'mid': error.mid,
  'subject': error.subject,
  'data': plain(error.value),
};

Future<void> obey(String verb, String name, String subject, Json o) async {
  if (verb == 'escape') return say(name, 'escaped', escape(o));
  final filter = o['filter'] as String?, conflate = Duration(milliseconds: o['conflate_ms'] as int? ?? 0);
  switch (verb) {
    case 'client':
      try {
        client = connect(o);
      } on ArgumentError catch (error) {
        return say('client', 'refused', {'message': '$error'});
      }
      if (o['deaf'] != true) listen();
    case 'errors':
      listen();
    case 'list':
      final order = Order.values.firstWhere((order) => order.wire == (o['order'] ?? 'key'));
      lists[name] = client.list(
        subject,
        filter: filter,
        order: order,
        limit: o['limit'] as int?,
        conflate: conflate,
        store: o['store'] != false,
      );
      listeners[name] = lists[name]!.listen(
        (snapshot) => show(name, shown[name] = snapshot, isBrief: o['brief'] == true),
        onDone: () => say(name, 'closed'),
      );
    case 'more':
      unawaited(lists[name]!.more().then((_) => say(name, 'paged', latest(name, o))));
    case 'sub':
      final records = client.records(
        subject,
        since: o['since'] == null ? null : DateTime.fromMillisecondsSinceEpoch(o['since'] as int),
        sinceAgo: timeOf(o['since_ms']),
        last: o['last'] as int?,
        history: o['history'] as int? ?? 0,
        resume: o['resume'] == null ? null : Cursor.parse(jsonEncode(o['resume'])),
        filter: filter,
        left: o['left'] == true,
        conflate: conflate,
      );
      streams[name] = records;
      listeners[name] = records.listen(
        (event) => report(name, event, records),
        onError: (Object error) => say(name, 'denied', failure(error)),
        onDone: () => say(name, 'closed'),
        cancelOnError: true,
      );
    case 'earlier':
      unawaited(scrollBack(name, streams[subject]!, o));
    case 'hold':
      listeners[name]!.pause();
    case 'release':
      listeners[name]!.resume();
    case 'unsub':
      await listeners.remove(name)!.cancel();
      say(name, 'closed');
    case 'pub':
      unawaited(publish(name, subject, o));
      await client.pending.first;
    case 'request':
      unawaited(request(name, subject, o));
      await client.pending.first;
    case 'listen':
      listeners[name] = client.replies.listen((reply) {
        if (reply.error case final error?) return say(name, 'refused', failure(error));
        say(name, 'replied', {...record(reply.message!), 'mid': reply.request.mid});
      });
    case 'holds':
      holds[name] = client.hold(subject, data: o['data'], text: o['text'] as String?, bytes: bytesOf(o));
      holds[name]!.states.listen((held) => say(name, 'held', {'subject': held.subject, 'error': held.error?.code}));
    case 'sets':
      holds[name]!.set(data: o['data'], text: o['text'] as String?, bytes: bytesOf(o));
    case 'drops':
      holds.remove(name)!.close();
    case 'pending':
      final all = await client.pending.first;
      say(name, 'pending', {
        'subjects': [for (final p in all) p.subject],
        'letters': [
          for (final p in all)
            {'mid': p.mid, 'subject': p.subject, 'data': plain(p.value), 'stored': true, 'state': p.state?.name},
        ],
      });
    case 'refused':
      final all = await client.refused.first;
      say(name, 'refusals', {
        'letters': [
          for (final r in all) {'mid': r.mid, 'subject': r.subject, 'data': plain(r.value), 'code': r.code},
        ],
      });
    case 'withdraw':
      say(name, 'withdrawn', {'ok': await client.withdraw(o['mid'] as String)});
    case 'dismiss':
      await succeeds(client.dismiss(o['mid'] as String));
    case 'forget':
      await succeeds(lists[name]!.forget());
    case 'logout':
      final ok = await succeeds(client.logout());
      await Future<void>.delayed(Duration.zero);
      say(name, 'logged_out', {'ok': ok});
    case 'store':
      faulty.plan(o);
    case 'written':
      say(name, 'written', {'bytes': faulty.bytes, 'writes': faulty.writes});
    case 'pause':
      await finish(name, client.pause(), o);
    case 'keep':
      handles[name]?.release().ignore();
      handles[name] = client.keepConnected();
    case 'unkeep':
      await finish(name, handles[name]!.release(), o);
    case 'network':
      client.networkChanged();
    case 'resume':
      client.resume();
    case 'close':
      await client.close();
      await Future<void>.delayed(Duration.zero); // listeners hear of it in microtasks, and nothing may follow `done`
  }
}

Future<void> scrollBack(String name, Stream<Event> records, Json o) async {
  try {
    final page = await records.earlier(limit: o['limit'] as int);
    final values = [for (final message in page.records) plain(message.value)];
    say(name, 'returned', {'values': values, 'more': page.hasMore, 'limited': page.limited, ...progress(records)});
  } on TidewireException catch (error) {
    say(name, 'refused', failure(error));
  }
}

Future<void> finish(String name, Future<void> call, Json o) async {
  if (o['wait'] != false) return call;
  unawaited(call.then((_) => say(name, 'ended')));
}

Future<bool> succeeds(Future<void> call) => call.then((_) => true).onError<TidewireException>((_, _) => false);

Json escape(Json o) {
  try {
    if (o['filter'] case final Json fields) {
      return {'text': filterOf(fields.map((field, value) => MapEntry(field, value is Json ? compare(value) : value)))};
    }
    final key = o['key_b64'] == null ? o['key'] : base64.decode(o['key_b64'] as String);
    return {'text': subjectOf(o['topic'] as String, key)};
  } on ArgumentError catch (error) {
    return {'error': '$error'};
  }
}

Compare compare(Json o) => Compare(
  not: o.containsKey('not') ? o['not'] : <Object>[],
  gt: o['gt'],
  gte: o['gte'],
  lt: o['lt'],
  lte: o['lte'],
  startsWith: o['startsWith'] as String?,
);

FutureOr<String> playToken(String token) {
  if (token.startsWith('slow:')) return Future.delayed(const Duration(seconds: 1), () => token.substring(5));
  if (token == 'hang') {
    say('token', 'hangs');
    return Completer<String>().future;
  }
  return token == 'throw' ? throw StateError('the login library is not ready') : token;
}

Store openStore(String folder, Json o) {
  final store = FileStore(folder, maxBytes: o['store_bytes'] as int);
  if (o['faulty'] != true) return store;
  faulty = FaultyStore(store, () => say('store', 'vanished'))..plan(o['faults'] as Json? ?? {});
  return faulty;
}

void listen() => client.errors.listen((error) => say('client', 'error', failure(error)));

Tidewire connect(Json o) {
  final tokens = List<String>.from(o['tokens'] as List<Object?>? ?? []);
  final file = o['token_file'] as String?;
  String listed() => tokens.length > 1 ? tokens.removeAt(0) : tokens.first;
  FutureOr<String> token() => playToken(file == null ? listed() : File(file).readAsStringSync().trim());
  final ca = o['ca'] as String?, folder = o['store'] as String?;
  return Tidewire(
    List.from(o['nodes'] as List<Object?>),
    token: file == null && tokens.isEmpty ? null : token,
    store: folder == null ? null : openStore(folder, o),
    storeKey: o['key'] as String?,
    transport: ca == null ? null : IoTransport(HttpClient(context: SecurityContext()..setTrustedCertificates(ca))),
    replies: o['replies'] as String?,
    inOrder: true,
    onWarning: (text) => say('warnings', 'next', {'text': text}),
    maxBackoff: Duration(milliseconds: o['backoff_ms'] as int),
  );
}

List<int>? bytesOf(Json o) => o['b64'] == null ? null : base64.decode(o['b64'] as String);

Duration? timeOf(Object? ms) => ms == null ? null : Duration(milliseconds: ms as int);

Future<void> request(String name, String subject, Json o) async {
  try {
    final reply = await client.request(
      subject,
      data: o['data'],
      text: o['text'] as String?,
      bytes: bytesOf(o),
      headers: (o['headers'] as Json?)?.cast<String, String>(),
      mid: o['mid'] as String?,
      expires: timeOf(o['expires_ms']),
      replyWithin: timeOf(o['reply_ms']) ?? const Duration(days: 1),
      after: o['after'] as String?,
    );
    say(name, 'replied', {...record(reply), 'mid': o['mid']});
  } on TidewireException catch (error) {
    say(name, 'refused', failure(error));
  }
}

Future<Acked> send(String subject, Json o) {
  final data = o['data'], text = o['text'] as String?, mid = o['mid'] as String?;
  final bytes = bytesOf(o);
  final headers = (o['headers'] as Json?)?.cast<String, String>();
  final expires = timeOf(o['expires_ms']);
  if (lists[o['list']] case final list?) {
    return list.publish(subject, data: data, text: text, bytes: bytes, headers: headers, mid: mid, expires: expires);
  }
  final ack = Ack.values.byName(o['ack'] as String? ?? 'kafka');
  return client.publish(
    subject,
    data: data,
    text: text,
    bytes: bytes,
    headers: headers,
    mid: mid,
    ack: ack,
    expires: expires,
  );
}

Future<void> publish(String name, String subject, Json o) async {
  try {
    final acked = await send(subject, o);
    say(name, 'acked', {
      'mid': acked.mid,
      'partition': acked.partition,
      'offset': acked.offset,
      'pos': position(acked.position),
      'duplicate': acked.isDuplicate,
      ...latest(o['list'], o),
    });
  } on TidewireException catch (error) {
    say(name, 'refused', failure(error));
  }
}

Json latest(Object? list, Json o) => {
  if (o['latest'] == true) 'values': [...?shown[list]?.records.values.map((m) => plain(m.value))],
};

List<int>? position(Position? p) => p == null ? null : [p.partition, p.epoch, p.seqno];

Object? plain(Object? value) => value is Uint8List ? {'b64': base64.encode(value)} : value;

Json record(Message m) => {
  'subject': m.subject,
  'pos': position(m.position),
  'ts': m.timestamp,
  'data': plain(m.value),
  'null': m.isNull,
  'left': m.isLeft,
  'headers': m.headers.map((name, value) => MapEntry(name, plain(value))),
};

Message later(Message a, Message b) => a.timestamp > b.timestamp ? a : b;

void show(String name, Snapshot s, {required bool isBrief}) => say(name, 'snapshot', {
  'records':
      isBrief && s.records.isNotEmpty ? [record(s.records.values.reduce(later))] : [...s.records.values.map(record)],
  'count': s.records.length,
  'live': s.isLive,
  'more': s.hasMore,
  'as_of': s.asOf?.millisecondsSinceEpoch,
  'error': s.error?.code,
});

Json progress(Stream<Event> records) => {'has_earlier': records.hasEarlier, 'last_limited': records.lastLimited};

void report(String name, Event event, Stream<Event> records) {
  final (what, fields) = switch (event) {
    Received(:final message) => ('msg', record(message)),
    Live() => ('live', <String, Object?>{}),
    Recovered() => ('recovered', <String, Object?>{}),
    Gap(:final reason) => ('gap', {'reason': reason}),
  };
  say(name, what, {...fields, ...progress(records), 'at': jsonDecode('${event.cursor}')});
}
