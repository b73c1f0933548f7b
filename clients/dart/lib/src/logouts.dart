import 'file_store.dart';
import 'store.dart';

// Apps may create the next client without awaiting the logout. That client must wait for it, or it would find the old
// owner and stay locked.
final _running = <Object?, Future<void>>{};

Object? _place(Store? store) => store is FileStore ? store.folder : store;

/// Records that [store] is being emptied until [logout] completes.
Future<void> noteLogout(Store? store, Future<void> logout) {
  final over = logout.catchError((Object _) {});
  if (store != null) _running[_place(store)] = over;
  return logout.whenComplete(() => _running.removeWhere((_, running) => running == over));
}

/// Completes when the logout that is emptying [store] has ended, if there is one.
Future<void> afterLogout(Store? store) => _running[_place(store)] ?? Future.value();
