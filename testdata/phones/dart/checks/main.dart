/// Checks what a driver cannot show, without a node.
library;

import 'dart:async';
import 'dart:convert';
import 'dart:io';

import 'package:flutter/widgets.dart';
import 'package:tidewire/src/environment.dart';
import 'package:tidewire/src/login.dart';
import 'package:tidewire/src/store_part.dart';
import 'package:tidewire/tidewire.dart';

import '../screen.dart' as screen;
import 'app.dart';
import 'closing.dart';
import 'fakes.dart';
import 'layers.dart';
import 'lifecycle.dart';
import 'losses.dart';
import 'model.dart';
import 'pipelining.dart';

Future<void> main() async {
  final folder = Directory.systemTemp.createTempSync('tidewire');
  supportDirectory = folder.path;
  try {
    await screenShowsOddRecords();
    await aListIsStaleAfterASleep(hasFrame: false);
    await aListIsStaleAfterASleep(hasFrame: true);
    await Future.forEach(Order.values, layersAreRight);
    await searchesDoNotEvictADailyList(FileStore('${folder.path}/small', maxBytes: 35000), searches: 5, kept: 3);
    await searchesDoNotEvictADailyList(MemoryStore(), searches: 505, kept: 500);
    await rowsAreWithheldAfterACrash();
    await refusedPublishesAreBounded();
    await recordsOutlastARefusedConnection();
    await oneKeyOutlastsTheRefusalOfItsList();
    await anIdleClientNoticesAnotherUserAtResume();
    await anotherUsersPublishIsRemoved();
    await aFullOutboxCanBeEmptied();
    await lostPublishesAreReportedOnce();
    await theNextClientWaitsForALogout('${folder.path}/shared');
    await keysWriteAtTheSameTime('${folder.path}/keys');
    await encryptedListsAreEvictedByLastUse('${folder.path}/encrypted');
    await aLoginRightAfterTheStartCounts();
    subjectsGiveTheirKeysBack();
    messagesGiveTheirBytes();
    aRollingRestartSpreadsClients();
    await rootsFollowTheApp();
    await aHandleCutsTheBackoffShort();
    await aLateTokenCountsUnlessALaterOneHasCome();
    await refusedListsThatOverlapShareTokens();
    await noTimerOutlastsAClose();
    theWindowFollowsTheLink();
    noPublishPassesOneThatWillBeSkipped();
    await runModels();
  } finally {
    folder.deleteSync(recursive: true);
  }
}

Future<Snapshot> whenLive(LiveList list) => list.firstWhere((snapshot) => snapshot.isLive);

Future<String> codeOf(Future<Acked> answer) => answer.then((_) => '').onError<TidewireException>((e, _) => e.code);

FakeNode nodeWith(String text) => FakeNode([
  {'text': text},
]);

Future<void> screenShowsOddRecords() async {
  final node = FakeNode([
    {
      'data': {'item': 'tea'},
    },
    {
      'data': {'item': null},
    },
    {'b64': 'AAAAAAA='},
  ]);
  final yesterday = node.client(FileStore('$supportDirectory/tidewire/$user'));
  await whenLive(yesterday.list('/orders/anna/*'));
  await yesterday.close();

  final widget = screen.build(BuildContext()) as StreamBuilder<Snapshot>;
  final view = widget.builder(BuildContext(), AsyncSnapshot(await widget.stream!.first)) as ListView;
  expect([for (final text in view.children) (text as Text).data], ['Not live', 'tea', '?', '?'], 'the screen');
  await screen.live.close();
}

/// A plain heartbeat that is handled before the timer must not cancel a deadline that has passed.
Future<void> aListIsStaleAfterASleep({required bool hasFrame}) async {
  final node = nodeWith('');
  final client = node.client(null);
  final shown = <bool>[];
  client.list('/k/*').listen((snapshot) => shown.add(snapshot.isLive));
  await until(() => shown.contains(true));
  node.say({'op': 'hb', 'elapsed_ms': 3600000, 'timeout_ms': 600000});
  await Future<void>.delayed(Duration.zero);
  shown.clear();
  clock = () => DateTime.now().add(const Duration(hours: 1));
  if (hasFrame) node.say({'op': 'hb'});
  await until(() => shown.contains(false));
  clock = DateTime.now;
  await client.close();
}

Future<void> searchesDoNotEvictADailyList(Store store, {required int searches, required int kept}) async {
  final node = nodeWith('x' * 10000);
  for (var start = 0; start < 2; start++) {
    final client = node.client(store);
    await whenLive(client.list('/k/*', filter: 'daily'));
    await client.close();
  }
  final client = node.client(store);
  for (var i = 0; i < searches; i++) {
    await whenLive(client.list('/k/*', filter: 'name=$i'));
  }
  await client.pause();
  expect((await client.list('/k/*', filter: 'daily').first).records.length, 1, 'the daily list');
  await client.close();
  expect((await store.names()).where(RegExp(r'^list-\w+$').hasMatch).length, kept, 'the number of lists');
}

Future<void> rowsAreWithheldAfterACrash() async {
  final store = MemoryStore();

  // The listener leaves at its first snapshot, as a screen does that fails.
  Future<Object?> firstShown(String atTheNode, {bool isOffline = false}) async {
    final client = nodeWith(atTheNode).client(store);
    if (isOffline) await client.pause();
    final snapshot = await client.list('/k/*').firstWhere((snapshot) => snapshot.asOf != null);
    await client.close();
    return snapshot.records['/k/0']?.value;
  }

  await firstShown('bad');
  expect(await firstShown('good', isOffline: true), 'bad', 'the stored row');
  expect(await firstShown('good', isOffline: true), 'bad', 'an unconfirmed row without a network');
  expect(await firstShown('good'), 'good', 'an unconfirmed row with a network');
  expect(await firstShown('newer'), 'good', 'a row that was saved live');
}

Future<void> refusedPublishesAreBounded() async {
  final client = nodeWith('').client(MemoryStore());
  final errors = <TidewireException>[];
  client.errors.listen(errors.add);
  for (var i = 0; i <= 1000; i++) {
    await client.publish('/k/1', data: i, headers: {'a': 'b'}).then((_) {}).onError<TidewireException>((_, _) {});
  }
  final refused = await client.refused.first;
  expect([refused.length, refused.first.value, refused.first.headers['a']], [1000, 1, 'b'], 'the refused publishes');
  await until(() => errors.where((error) => error.value == 0).length == 2); // refused, and dropped
  await client.close();
}

Future<void> recordsOutlastARefusedConnection() async {
  final node = nodeWith('')..refusal = const TidewireException('limit', 'too many connections');
  final client = node.client(null);
  final codes = <String>[];
  await client.records('/k/*', onDelayed: (error) => codes.add(error.code)).firstWhere((event) => event is Live);
  expect(codes, ['limit'], 'what the subscription has heard');
  await client.close();
}

Future<void> oneKeyOutlastsTheRefusalOfItsList() async {
  final client = (nodeWith('mine')..secret = '/k/*').client(null);
  Snapshot? all, one;
  client.list('/k/*').listen((snapshot) => all = snapshot);
  client.list('/k/1').listen((snapshot) => one = snapshot);
  await until(() => all?.error?.code == 'forbidden' && one?.records['/k/1']?.value == 'mine');
  await client.close();
}

Tidewire withAnnasKey(Store store, FutureOr<String> Function() token) =>
    Tidewire(['ws://127.0.0.1/ws'], token: token, store: store, storeKey: 'anna', transport: nodeWith(''));

Future<void> anIdleClientNoticesAnotherUserAtResume() async {
  var name = 'anna';
  final store = MemoryStore();
  await StorePart(store, 'anna').write('meta', '{"format":2,"sub":"anna"}');
  final client = withAnnasKey(store, () => tokenOf(name));
  final codes = <String>[];
  client.errors.listen((error) => codes.add(error.code));
  await client.pause();
  name = 'ben';
  client.resume();
  await until(() => codes.contains('other_user'));
  await client.close();
}

/// Ben publishes before his slow token shows that the store is not his. That must not be written as Anna's later.
Future<void> anotherUsersPublishIsRemoved() async {
  final store = MemoryStore();
  await StorePart(store, 'anna').write('meta', '{"format":2,"sub":"anna"}');
  await StorePart(store, 'anna').write('out-1-a', '{"op":{"subject":"/k","mid":"a"},"tried":null}');
  final annas = {...store.texts};
  final token = Completer<String>();
  final client = withAnnasKey(store, () => token.future);
  await client.pause();
  final code = codeOf(client.publish('/k', text: 'by Ben'));
  expect((await client.pending.first).length, 2, 'the pending publishes');
  token.complete(tokenOf('ben'));
  expect(await code, 'other_user', "Ben's publish");
  await client.close();
  expect(store.texts, annas, 'the store');
}

Future<void> aFullOutboxCanBeEmptied() async {
  final store = MemoryStore();
  final first = nodeWith('').client(store);
  await first.pause();
  String? code;
  codeOf(first.publish('/k', text: 'note', mid: 'a')).then((result) => code = result).ignore();
  await first.pending.first;
  store.isFull = true;
  first.resume();
  await until(() => code == 'forbidden');
  await first.close();
  final second = nodeWith('').client(store);
  expect(await second.pending.first, <Pending>[], 'the pending publishes');
  expect((await second.refused.first).single.value, 'note', 'the refused publish');
  await second.dismiss('a');
  await second.close();
  expect([...store.texts.keys], ['meta'], 'the store');
}

Future<void> keysWriteAtTheSameTime(String folder) => Future.wait([
  for (final key in ['anna', 'ben'])
    Future(() async {
      final part = StorePart(FileStore(folder), key);
      for (var i = 0; i < 50; i++) {
        await part.write('meta', key * 10000);
        expect(await part.read('meta') == key * 10000, true, 'whether $key reads what it has written');
      }
    }),
]);

Future<void> theNextClientWaitsForALogout(String folder) async {
  Tidewire clientOf(String name) => withAnnasKey(FileStore(folder), () => tokenOf(name));
  final anna = clientOf('anna');
  await anna.pause();
  anna.publish('/k', text: 'by Anna').ignore();
  await anna.pending.first;
  final logout = anna.logout();
  final ben = clientOf('ben');
  await ben.pause();
  await logout;
  ben.publish('/k', text: 'by Ben').ignore();
  expect([for (final entry in await ben.pending.first) entry.value], ['by Ben'], 'the pending publishes');
  await ben.close();
}

Future<void> encryptedListsAreEvictedByLastUse(String folder) async {
  final store = FileStore(folder, maxBytes: 25);
  for (var i = 0; i < 9; i++) {
    await store.read('list-0');
    await store.write('list-$i', 'x' * 10);
    File('$folder/list-$i').setLastModifiedSync(DateTime(2000 + i));
  }
  expect((await store.names())..sort(), ['list-0', 'list-8'], 'the lists');
}

Future<void> aLoginRightAfterTheStartCounts() async {
  String? token;
  final login = Login(() => token, (_, {required isFinal}) {});
  await login.firstLook();
  await Future<void>.delayed(Duration.zero);
  token = 'fresh';
  expect(await login.token(), 'fresh', 'the token of the first connection');
}

void messagesGiveTheirBytes() {
  List<int>? bytesOf(String field) =>
      Message.parse('{"subject":"/t/1","headers":{"data":"no"},"pos":[0,1,1],$field,"ts":1}').bytes;
  expect(bytesOf('"b64":"AP8="'), [0, 255], 'the bytes of b64');
  expect(bytesOf(r'"text":"\bé"'), [8, 0xc3, 0xa9], 'the bytes of a text');
  expect(bytesOf('"null":true'), null, 'the bytes of a tombstone');
  expect(bytesOf('"data":\t[1]\r\n'), utf8.encode('\t[1]\r\n'), 'the bytes of JSON in white space');
  for (final json in ['null', '1e5', '"data"', r'{"a": [12345678901234567890123, "\u0041\"},"]}']) {
    expect(bytesOf('"data":$json'), utf8.encode(json), 'the bytes of $json');
  }
}

void subjectsGiveTheirKeysBack() {
  for (final key in [
    null,
    '',
    '50%25/*',
    '\ufeffé\n',
    [0xff, 0x2f, 0],
  ]) {
    expect(parseSubject(subjectOf('k', key)), (topic: 'k', key: key), 'the key');
  }
}
