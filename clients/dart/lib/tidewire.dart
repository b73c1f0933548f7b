/// Live lists from Kafka topics: at once, offline too, and exact after any break.
///
/// ```dart
/// final live = Tidewire(['wss://live.example.com/ws'], token: fetchToken, store: FileStore(folder), storeKey: userId);
/// live.list('/orders/anna/*').listen((orders) => show(orders.records.values));
/// ```
library;

export 'src/client.dart' show KeepConnected, Tidewire;
export 'src/cursor.dart' show Cursor, Position;
export 'src/earlier.dart';
export 'src/escape.dart';
export 'src/event.dart';
export 'src/exception.dart';
export 'src/file_store.dart' show FileStore;
export 'src/filter.dart';
export 'src/hold.dart' show Held, Hold;
export 'src/list.dart' show LiveList;
export 'src/message.dart' show Message;
export 'src/platform_io.dart' show IoTransport;
export 'src/publish.dart' show Ack, Acked, Pending, Refused, RequestState;
export 'src/reply.dart';
export 'src/snapshot.dart' show Order, Snapshot;
export 'src/store.dart' show Store;
export 'src/transport.dart';
