import Foundation

/// Data that outlives the process, for one user of one cluster. One client uses it at a time, one call after the
/// other, and never on the main thread.
///
/// Names consist of letters, digits and `-`. A store may drop what has a name that begins with `list-`, and no more.
public protocol Store: Sendable {
    func names() throws -> [String]

    /// Returns nil if there is no such name.
    func read(_ name: String) throws -> Data?

    /// Replaces all or nothing, and returns when that would survive a crash. If it throws, the client deletes lists
    /// and tries again.
    func write(_ data: Data, to name: String) throws

    func delete(_ name: String) throws
}

/// Gives a call of a store a second chance.
func retryOnce<T>(_ call: () throws -> T) throws -> T {
    do {
        return try call()
    } catch {
        return try call()
    }
}
