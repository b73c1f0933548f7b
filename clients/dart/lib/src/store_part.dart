import 'dart:convert';

import 'store.dart';

const needsKey = "a store needs a storeKey when users log in: pass the user's id";

final _tagged = RegExp('^(?:list-)?(u[0-9a-f]{16})');

/// Returns the tag of the [StorePart] to which a name in the app's store belongs.
String tagOf(String name) => _tagged.firstMatch(name)?[1] ?? '';

/// Gives the items of one [key] their own names in the app's [store], by adding a tag. A list's name still begins with
/// `list-`, because a store may evict those. The part without a key has the names of the releases up to 0.11.0.
final class StorePart implements Store {
  StorePart(this.store, this.key) : tag = key == null ? '' : 'u${_hash(key).toRadixString(16).padLeft(16, '0')}';

  final Store store;
  final String? key;
  final String tag;

  /// Returns the 64-bit FNV-1a hash, because a key can be too long for a file's name. An int has 53 bits on the web.
  static BigInt _hash(String key) => utf8
      .encode(key)
      .fold(
        BigInt.parse('0xcbf29ce484222325'),
        (hash, byte) => ((hash ^ BigInt.from(byte)) * BigInt.from(0x100000001b3)).toUnsigned(64),
      );

  String _name(String name) => name.startsWith('list-') ? name.replaceFirst('-', '-$tag') : '$tag$name';

  @override
  Future<List<String>> names() async => [
    for (final name in await store.names())
      if (tagOf(name) == tag) name.replaceFirst(tag, ''),
  ];

  @override
  Future<String?> read(String name) => store.read(_name(name));

  @override
  Future<void> write(String name, String text) => store.write(_name(name), text);

  @override
  Future<void> delete(String name) => store.delete(_name(name));
}
