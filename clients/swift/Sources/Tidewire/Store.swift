import Foundation

/// A persistent key-value store. Each `storeKey` has its own names in it, which only one client uses at a time. A
/// client makes one call at a time, and never on the main thread.
///
/// Names consist of letters, digits and `-`. A store may evict items whose names begin with `list-`, and no others.
public protocol Store: Sendable {
    func names() throws -> [String]

    /// Returns nil if there is no such name.
    func read(_ name: String) throws -> Data?

    /// Replaces an item atomically, and returns once the write would survive a crash. If it throws, the client evicts
    /// lists and retries.
    func write(_ data: Data, to name: String) throws

    func delete(_ name: String) throws
}

/// Retries a failed call to the store once, without a delay.
func retryOnce<T>(_ call: () throws -> T) throws -> T {
    do {
        return try call()
    } catch {
        return try call()
    }
}
