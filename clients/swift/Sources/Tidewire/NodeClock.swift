import Foundation

/// Keeps the time that a node has told last, on any connection of a client. Any thread may read it.
final class NodeClock: @unchecked Sendable {
    private let lock = NSLock()
    private var skew: Int64?

    /// This is nil until a node has told its time.
    var now: Date? { lock.withLock { skew }.map { Date(milliseconds: Date().milliseconds + $0) } }

    /// Records the node's clock minus the device's, in milliseconds.
    func set(skew: Int64) { lock.withLock { self.skew = skew } }
}
