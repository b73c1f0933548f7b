// A phone app without its screen (docs/tutorial.md). It prints the orders that it has stored, then the current ones.
import 'dart:convert';
import 'dart:io';

import 'package:tidewire/tidewire.dart';

Future<void> main(List<String> args) async {
  if (args.length != 3) {
    stderr.writeln('usage: phone USER BACKEND NODE');
    exit(2);
  }
  final [user, backend, node] = args;
  final store = FileStore('store/$user');
  // A login that hangs on a weak signal fails after this time, so that the client calls it again.
  Future<String?> token() => logIn(Uri.parse(backend), user).timeout(const Duration(seconds: 10));
  final live = Tidewire([node], token: token, store: store, storeKey: user);
  final errors = live.errors.listen(stderr.writeln);
  String? shown;
  await for (final orders in live.list('/my-orders/$user/*')) {
    if (orders.error case final error?) throw error;
    if (orders.asOf == null) continue; // nothing is stored
    final rows = orders.records.values.map((order) => order.value as Map).map((o) => '${o['item']} ${o['state']}');
    final line = '${orders.isLive ? 'live' : 'stored'}: ${rows.join(', ')}';
    if (line != shown) print(shown = line);
    if (orders.isLive) break;
  }
  await errors.cancel();
  await live.close();
}

/// Logs in at the backend as the page does, and returns the user's token.
Future<String?> logIn(Uri backend, String user) async {
  final http = HttpClient();
  try {
    final form = await http.postUrl(backend.resolve('/login'));
    form
      ..followRedirects = false
      ..write(Uri(queryParameters: {'user': user}).query);
    final answer = await form.close();
    await answer.drain<void>();
    final ask = await http.getUrl(backend.resolve('/session'));
    ask.cookies.addAll(answer.cookies.map((cookie) => Cookie(cookie.name, cookie.value)));
    final session = jsonDecode(await utf8.decodeStream(await ask.close())) as Map;
    return session['token'] as String?;
  } finally {
    http.close();
  }
}
