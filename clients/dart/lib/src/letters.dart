import 'catalog.dart';
import 'exception.dart';
import 'letter.dart';
import 'publish.dart';
import 'shelf.dart';

/// The most publishes that may wait, and their most bytes. Refused ones have the same limits for themselves.
const maxLetters = 1000, maxLetterBytes = 32 << 20;

/// The publishes that the store has. Call its functions in a job of the shelf.
///
/// A publish waits in the entry `out-ID`. A request that is sent moves to `wait-ID`, which earlier releases do not send.
/// If there is an entry `back-ID`, it is refused. A full store has the refusal in the entry in which it waited instead.
final class Letters {
  Letters(this._catalog);

  static const _patience = Duration(seconds: 5); // with an entry that fails in a store that works

  final Catalog _catalog;
  final _failing = <String, Stopwatch>{}; // for how long each such entry has
  final waiting = <Letter>[];
  final refused = <Letter>[];
  var _number = 0; // the highest in an id
  var _isLoaded = false;
  var _doubts = 0; // how often the store may have lost entries since it was last restored

  Shelf get _shelf => _catalog.shelf;

  /// Loads all publishes or none, so that none overtakes another.
  Future<void> load() async {
    if (_isLoaded) return;
    final names = {...await _shelf.names()};
    final found = <Letter>[];
    final broken = <String>[];
    final awaited = <String>[];
    final replaced = <String>[];
    for (final name in names.where((name) => letterPrefixes.any(name.startsWith))) {
      final id = name.substring(name.indexOf('-') + 1);
      final entries = [...letterPrefixes.map((prefix) => '$prefix$id').where(names.contains)];
      final number = int.tryParse(id.split('-').first) ?? 0;
      if (number > _number) _number = number;
      if (_shelf.discarded.contains(name) || name != entries.last) continue;
      try {
        final text = await _shelf.read(name);
        _failing.remove(name);
        if (text == null) continue;
        found.add(Letter.parse(text, prefix: letterPrefixes.firstWhere(name.startsWith))..id = id);
        replaced.addAll(entries..removeLast());
      } on FormatException {
        broken.add(name);
      } catch (_) {
        await _shelf.verify(); // it throws if the whole store fails, as on a locked phone
        final failing = _failing[name] ??= Stopwatch()..start();
        (failing.elapsed < _patience ? awaited : broken).add(name);
      }
    }
    if (awaited.isNotEmpty) throw TidewireException('storage', 'cannot read ${awaited.first}, so publishes wait');
    _isLoaded = true;
    replaced.forEach(_shelf.discard);
    for (final letter in found..sort(_byAge)) {
      _replaceRefused(letter.mid);
      (letter.refusal == null ? waiting : refused).add(letter);
    }
    for (final name in broken) {
      _shelf.report(TidewireException('storage', 'the publish $name cannot be read: it stays in the store, unsent'));
    }
    if (_shelf.discarded.isNotEmpty) _shelf.insist(_shelf.sweep);
  }

  static int _byAge(Letter a, Letter b) => a.id.compareTo(b.id);

  Future<void> add(Letter letter) async {
    await load().catchError((Object _) => load());
    _number++;
    letter.id = '${'$_number'.padLeft(12, '0')}-${randomId()}';
    // The node must look for the attempts of the publish that this one repeats.
    letter.tried =
        refused.where((old) => old.mid == letter.mid && old.subject == letter.subject).firstOrNull?.traceable;
    try {
      await save(letter);
    } catch (_) {
      _shelf.discard(letter.outName); // a write that fails may have taken effect
      await _shelf.sweep().catchError((Object _) {});
      rethrow;
    }
    waiting.add(letter);
    _replaceRefused(letter.mid);
  }

  Future<void> save(Letter letter) async {
    if (letter.until == null) return _write(letter.outName, letter.text);
    await _write(letter.outNames.last, letter.text);
    if (!letter.isMoved) _shelf.discard(letter.outName);
    letter.isMoved = true;
  }

  Future<void> _write(String name, String text) async {
    await _catalog.withRoom(() async {
      await _shelf.verify();
      await _shelf.write(name, text);
    });
    // If the store has vanished just before the write, the publish would go to whoever logs in next.
    await _shelf.verify().catchError((Object _) => _shelf.insist(restore));
  }

  /// Notes that the store may have lost entries.
  void doubt() {
    _doubts++;
    if (_doubts == 1) _shelf.insist(restore);
  }

  /// Writes again what the store has lost. Without a [doubt], a store that names its owner has lost nothing.
  Future<void> restore() async {
    if (waiting.isNotEmpty || refused.isNotEmpty) await _shelf.verify();
    final doubts = _doubts;
    if (doubts == 0) return;
    final names = {...await _shelf.names()};
    for (final letter in [...waiting.where((letter) => !names.contains(letter.outName))]) {
      await save(letter);
    }
    for (final letter in refused.where((letter) => !names.contains(letter.backName))) {
      await _write(letter.backName, letter.refusedText);
    }
    if (_doubts != doubts) throw const TidewireException('storage', 'the store keeps losing what it is given');
    _doubts = 0;
  }

  void remove(Letter letter) {
    waiting.remove(letter);
    letter.outNames.forEach(_shelf.discard);
  }

  /// Deletes a waiting publish now. If that fails, it goes on waiting.
  Future<void> erase(Letter letter) async {
    try {
      await _shelf.delete(letter.outName).catchError((Object _) => _shelf.delete(letter.outName));
    } catch (_) {
      doubt();
      rethrow;
    }
    waiting.remove(letter);
  }

  /// Moves a publish that has its refusal from [waiting] to [refused].
  Future<void> handBack(Letter letter) async {
    try {
      await _write(letter.backName, letter.refusedText);
    } catch (_) {
      if (await _shelf.read(letter.backName) != null) rethrow; // the store does not lack room for this entry
      letter.isInPlace = true;
      await _write(letter.backName, letter.refusedText);
    }
    waiting.remove(letter);
    letter.outNames.where((name) => name != letter.backName).forEach(_shelf.discard);
    if (!_shelf.exists) return;
    _replaceRefused(letter.mid);
    refused
      ..add(letter)
      ..sort(_byAge);
    while (refused.length > maxLetters || sizeOf(refused) > maxLetterBytes) {
      final oldest = refused.removeAt(0);
      _shelf.discard(oldest.backName);
      _shelf.report(
        oldest.failure(oldest.refusal!.code, 'too many publishes are refused, so this one is dropped: call dismiss'),
      );
    }
  }

  Future<void> dismiss(String mid) async {
    await load();
    _replaceRefused(mid);
    await _shelf.sweep();
  }

  void _replaceRefused(String mid) {
    for (final letter in [...refused.where((letter) => letter.mid == mid)]) {
      refused.remove(letter);
      _shelf.discard(letter.backName);
    }
  }
}
