/// Runs the first example of the client's README against the node that the argument names.
library;

import 'dart:async';
import 'dart:io';

import 'package:tidewire/tidewire.dart';

Future<void> main(List<String> arguments) async {
  final [node, directory] = arguments;
  final chat = Completer<Object?>();
  var items = <Object?>[];
  String? fetchToken() => null;
  void show(Iterable<Message> orders) => items = [for (final order in orders) (order.value as Map)['item']];
  void add(Object? value) => chat.complete((value as Map)['text']);
  void offerAgain(List<Refused> refused) => refused.forEach(stderr.writeln);
  const order = {'item': 'kettle', 'state': 'open'};

  const userId = 'anna';

  // The README begins here.
  final live = Tidewire([node], token: fetchToken, store: FileStore(directory), storeKey: userId);

  final orders = live.list('/orders/anna/*', filter: 'state=open', limit: 30); // a Stream<Snapshot>
  orders.listen((snapshot) => show(snapshot.records.values));
  await orders.more();
  await orders.publish('/orders/anna/7', data: order); // ends when the list shows it

  live.records('/chat/general', last: 20).listen((event) {
    if (event case Received(:final message)) add(message.value);
  });
  await live.publish('/chat/general', data: {'text': 'hello'}); // stored first, written once
  live.refused.listen(offerAgain); // what was not sent stays, until live.dismiss(mid)
  // The README ends here.

  stdout.writeln('${items.join(' ')} ${await chat.future}');
  await live.close();
}
