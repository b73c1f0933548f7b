import 'dart:convert';
import 'dart:io';
import 'dart:isolate';
import 'dart:math';

import 'list_usage.dart';
import 'store.dart';
import 'store_part.dart';
import 'stored_list.dart';
import 'user_store.dart';

/// Keeps each item as a file in a directory of its own. All its work happens in other isolates.
///
/// Keep the directory out of backups, or a restored phone sends an old outbox.
final class FileStore implements Store {
  const FileStore(this.folder, {this.maxBytes = 50 << 20});

  final String folder;

  /// This limits the size of each key's cached lists. One-off searches and lists that were used long ago are evicted
  /// first.
  final int maxBytes;

  File _file(String name) => File('$folder/$name');

  /// All writes for one key use the same temporary file, so killed processes leave at most one behind. Another key has
  /// another one, because its client may write at the same time.
  File _draft(String name) => _file('${tagOf(name)}text.new');

  List<File> get _files => [if (Directory(folder).existsSync()) ...Directory(folder).listSync().whereType<File>()];

  static String _name(File file) => file.uri.pathSegments.last;

  @override
  Future<List<String>> names() => Isolate.run(() => [..._files.map(_name).where((name) => !name.contains('.'))]);

  @override
  Future<String?> read(String name) => Isolate.run(() {
    final file = _file(name);
    if (!file.existsSync()) return null;
    if (listOf(name) == name) _touch(file);
    return utf8.decode(file.readAsBytesSync());
  });

  static void _touch(File file) {
    try {
      file.setLastModifiedSync(DateTime.now());
    } on FileSystemException {
      // The time only affects eviction, so the list can still be shown.
    }
  }

  @override
  Future<void> write(String name, String text) => Isolate.run(() {
    try {
      _draft(name)
        ..createSync(recursive: true)
        ..writeAsStringSync(text, flush: true)
        ..renameSync(_file(name).path);
    } finally {
      _remove(_draft(name)); // A partial file would keep a full disk full.
    }
    if (listOf(name) case final list?) _trim(list);
  });

  @override
  Future<void> delete(String name) => Isolate.run(() {
    if (name == '${tagOf(name)}$metaName') _remove(_draft(name)); // A logout must leave no data behind.
    _remove(_file(name));
  });

  static void _remove(File file) {
    if (file.existsSync()) file.deleteSync();
  }

  /// Keeps the lists with the highest eviction scores that fit, and deletes all items of the others.
  void _trim(String saved) {
    final files = <String, List<File>>{};
    for (final file in _files.where((file) => tagOf(_name(file)) == tagOf(saved))) {
      if (listOf(_name(file)) case final list?) files.putIfAbsent(list, () => []).add(file);
    }
    final sizes = files.map((list, own) => MapEntry(list, own.fold(0, (sum, file) => sum + file.lengthSync())));
    if (sizes.values.fold(0, (sum, size) => sum + size) <= maxBytes) return;
    final launch = _usage(saved)?.launch;
    final scores = {
      for (final list in files.keys)
        list: _usage(list)?.evictionScore(launch, isBeingSaved: list == saved) ?? _lastUse(files[list]!),
    };
    var room = maxBytes;
    for (final list in [...files.keys]..sort((a, b) => scores[b]!.compareTo(scores[a]!))) {
      if (sizes[list]! > room) {
        files[list]!.forEach(_remove);
      } else {
        room -= sizes[list]!;
      }
    }
  }

  /// The time of its files stands in for the eviction score of a list that the app has encrypted.
  static int _lastUse(List<File> files) =>
      files.map((file) => file.statSync().modified.millisecondsSinceEpoch).reduce(max);

  ListUsage? _usage(String list) {
    String read(File file) => file.existsSync() ? utf8.decode(file.readAsBytesSync(), allowMalformed: true) : '';
    return ListUsage.parse(read(_file(ListUsage.nameOf(list)))) ?? ListUsage.ofLayer(read(_file(list)));
  }
}
