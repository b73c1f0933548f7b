/// Checks of handles, tokens and addresses, in virtual time.
library;

import 'dart:async';
import 'dart:math';

import 'package:flutter/widgets.dart';
import 'package:tidewire/src/addresses.dart';
import 'package:tidewire/src/environment.dart';
import 'package:tidewire/src/login.dart';

import '../screen.dart';
import 'cluster.dart';
import 'fakes.dart';
import 'virtual_time.dart';

/// The expected share of the first node is 7/12. It was all clients when each took the next address.
void aRollingRestartSpreadsClients() {
  random = Random(1);
  final nodes = [for (final name in 'abc'.split('')) Uri.parse('ws://$name.test')];
  final perNode = <Uri, int>{};
  for (var client = 0; client < 300; client++) {
    final addresses = Addresses(nodes, inOrder: false);
    var node = addresses.next();
    for (final stopped in nodes) {
      if (node == stopped) node = addresses.next();
      expect(node == stopped, false, 'it tries the same address again');
    }
    perNode.update(node, (count) => count + 1, ifAbsent: () => 1);
  }
  expect(perNode.values.every((count) => count <= 200), true, '$perNode are spread');
}

Future<void> rootsFollowTheApp() => VirtualTime.run(1, (time) async {
  final cluster = Cluster(Random(1), (_) {});
  final client = cluster.client()..pause().ignore();
  client.list('/orders/*').listen((_) {});
  final binding = WidgetsBinding.instance;
  State<Root> mount() {
    final root = Root(client, child: const Text(''));
    return root.createState()
      ..widget = root
      ..initState();
  }

  Future<void> expectAfter(List<AppLifecycleState> states, int connections) async {
    states.forEach(binding.enter);
    await time.pass(1000);
    expect(cluster.sockets.length, connections, 'the connections after $states');
  }

  final first = mount();
  await expectAfter([], 0);
  await expectAfter([AppLifecycleState.resumed], 1);
  await expectAfter([AppLifecycleState.inactive], 1);
  await expectAfter([AppLifecycleState.hidden, AppLifecycleState.paused, AppLifecycleState.detached], 0);
  await expectAfter([AppLifecycleState.resumed], 1); // An engine has outlived its activity.
  final second = mount();
  first.dispose();
  await expectAfter([], 1);
  second.dispose();
  await expectAfter([AppLifecycleState.inactive, AppLifecycleState.resumed], 0);
});

Future<void> aHandleCutsTheBackoffShort() => VirtualTime.run(1, (time) async {
  final cluster = Cluster(Random(1), (_) {})..isReachable = false;
  final client = cluster.client()..keepConnected();
  client.list('/orders/*').listen((_) {});
  await time.pass(100000);
  cluster.isReachable = true;
  client.keepConnected();
  await time.pass(100);
  expect(cluster.sockets.length, 1, 'the connections');
});

Future<void> aLateTokenCountsUnlessALaterOneHasCome() => VirtualTime.run(1, (time) async {
  final calls = <Completer<String>>[];
  final login = Login(() => (calls..add(Completer())).last.future, (_, {required isFinal}) {});
  final answers = <String?>[];
  Future<void> overtake() async {
    login.token().then(answers.add).ignore();
    await time.pass(1000);
    login.askAgain();
    await time.pass(3900);
    expect(calls.length.isOdd, true, 'a young call runs alone');
    await time.pass(200);
  }

  await overtake();
  calls[0].complete('after a long login');
  await time.pass(0);
  await overtake();
  calls[3].complete(tokenOf('ben'));
  calls[2].complete(tokenOf('anna'));
  await time.pass(0);
  expect(
    [calls.length, answers],
    [
      4,
      ['after a long login', tokenOf('ben')],
    ],
    'the calls and tokens',
  );
  expect(login.current.sub, 'ben', 'the user');
});

/// Lists that overlap ask on connections of their own, and share tokens all the same.
Future<void> refusedListsThatOverlapShareTokens() => VirtualTime.run(1, (time) async {
  var calls = 0;
  final client = (Cluster(Random(1), (_) {})..forbidsLists = true).client(token: () => 't${++calls}');
  for (var i = 0; i < 20; i++) {
    client.list('/orders/*', filter: 'n=$i').listen((_) {});
  }
  await time.pass(1);
  calls = 0;
  await time.pass(30000);
  expect(calls >= 4 && calls <= 10, true, '$calls calls are about those of one list');
});
