import 'dart:io';
import 'dart:isolate';

import 'store.dart';

/// A store in a directory of its own. All its work happens in other isolates.
///
/// Keep the directory out of backups, and delete it when the user logs out.
final class FileStore implements Store {
  const FileStore(this.folder, {this.maxBytes = 50 << 20});

  final String folder;

  /// What the lists may take together. Those that were used longest ago are dropped first.
  final int maxBytes;

  File _file(String name) => File('$folder/$name');

  List<File> get _files => [if (Directory(folder).existsSync()) ...Directory(folder).listSync().whereType<File>()];

  static String _name(File file) => file.uri.pathSegments.last;

  @override
  Future<List<String>> names() => Isolate.run(() => [..._files.map(_name).where((name) => !name.contains('.'))]);

  @override
  Future<String?> read(String name) => Isolate.run(() {
    final file = _file(name);
    return file.existsSync() ? (file..setLastModifiedSync(DateTime.now())).readAsStringSync() : null;
  });

  @override
  Future<void> write(String name, String text) => Isolate.run(() {
    // One name for all, so that killed processes leave one such file at most.
    _file('text.new')
      ..createSync(recursive: true)
      ..writeAsStringSync(text, flush: true)
      ..renameSync(_file(name).path);
    if (name.startsWith('list-')) _trim();
  });

  @override
  Future<void> delete(String name) => Isolate.run(() {
    if (_file(name).existsSync()) _file(name).deleteSync();
  });

  void _trim() {
    final lists = [
      for (final file in _files)
        if (_name(file).startsWith('list-')) (file, file.statSync()),
    ]..sort((a, b) => b.$2.modified.compareTo(a.$2.modified));
    var room = maxBytes;
    for (final (file, FileStat(:size)) in lists) {
      size > room ? file.deleteSync() : room -= size;
    }
  }
}
