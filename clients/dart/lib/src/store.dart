/// A persistent key-value store. Each `storeKey` has its own names in it, which only one client uses at a time. A
/// client makes one call at a time.
///
/// Names consist of letters, digits and `-`. A store may evict texts whose names begin with `list-`, and no others.
abstract interface class Store {
  Future<List<String>> names();

  /// Returns null if there is no such text. Throw a [FormatException] if the text is permanently corrupt. The client
  /// retries after other failures.
  Future<String?> read(String name);

  /// Replaces a text atomically, and completes once the write would survive a crash.
  Future<void> write(String name, String text);

  Future<void> delete(String name);
}
