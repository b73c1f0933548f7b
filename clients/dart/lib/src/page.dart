import 'cursor.dart';
import 'exception.dart';
import 'link.dart';
import 'message.dart';
import 'op.dart';
import 'rows.dart';
import 'snapshot.dart';
import 'transport.dart';

typedef Page = ({List<Row> rows, String? next, Cursor at});

/// Loads the page [after] with `GET /state`. If the node asks for patience, it waits and returns null.
Future<Page?> fetchPage(Link link, Query query, String after) {
  final parameters = {
    'subject': query.subject,
    'limit': '${query.limit}',
    'order': query.order.wire,
    'after': after,
    if (query.filter case final filter?) 'filter': filter,
  };
  return getPage(link, 'state', parameters, (answer) {
    return (
      rows: [for (final frame in splitArray(answer.body)) Row(Message.parse(frame))],
      next: answer.header('Tidewire-Next'),
      at: Cursor.parse(answer.header('Tidewire-Vector') ?? ''),
    );
  });
}

/// Sends a GET request, and [read]s its answer. If the node asks for patience, it waits and returns null.
Future<T?> getPage<T>(Link link, String path, Map<String, String> query, T Function(HttpAnswer) read) async {
  try {
    final answer = await link.get(path, query);
    final (:status, :body, header: _) = answer;
    if (status == 200) return read(answer);
    if (!body.startsWith('{"op":"error"')) throw FormatException('status $status: does a proxy pass on /$path?');
    final error = parseOp(body);
    await Future<void>.delayed(retryAfter(error) ?? (throw TidewireException.from(error)));
    return null;
  } on TidewireException {
    rethrow;
  } catch (e) {
    throw TidewireException('unavailable', 'cannot load a page of ${query['subject']}: $e');
  }
}
