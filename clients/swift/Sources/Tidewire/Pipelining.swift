import Foundation

/// Limits the bytes of a connection's unanswered publishes, so that pongs do not wait behind an upload on a slow link.
struct SendWindow {
    private static let minBytes = 2 << 10
    private static let maxBytes = 256 << 10
    private static let maxRoundTrip: TimeInterval = 0.3

    private(set) var bytes = minBytes
    /// The window keeps a publish waiting. It grows only then, because an unused window says nothing about the link.
    var isLimiting = false

    mutating func acked(size: Int, roundTrip: TimeInterval) {
        if roundTrip > Self.maxRoundTrip {
            bytes = max(bytes / 2, Self.minBytes)
        } else if isLimiting {
            bytes = min(bytes + size, Self.maxBytes)
        }
    }
}

/// Decides which publishes one connection may send before the earlier ones of their subject are answered, by the rules
/// in "Keep several publishes in flight" of clients/README.md.
@Engine
final class Pipelining {
    /// A queue is what the outbox has yet to get acknowledged of one subject.
    private struct Queue {
        var isPipelined = false
        var lastID = 0
        /// The ops up to this id were sent before the latest error, so their `acked` begins no pipelining.
        var lastIDAtError = 0
    }

    private static let maxInFlight = 16

    /// The node knows `follows` and `expires`.
    let isOffered: Bool

    private let maxFrameBytes: Int
    private var window = SendWindow()
    private var queues: [Subject: Queue] = [:]

    init(isOffered: Bool, maxFrameBytes: Int) {
        self.isOffered = isOffered
        self.maxFrameBytes = maxFrameBytes
    }

    func isPipelined(_ subject: Subject) -> Bool { queues[subject]?.isPipelined == true }

    /// Passes each entry whose turn it is to `send`, in order. One that `send` does not start blocks its subject.
    func select(from entries: [OutboxEntry], send: (OutboxEntry) -> Void) {
        var bytes = entries.reduce(0) { $0 + ($1.isInFlight ? $1.size : 0) }
        var inFlight: [Subject: Int] = [:]
        var blocked = Set<Subject>()
        window.isLimiting = false
        for entry in entries where !blocked.contains(entry.subject) {
            let earlier = inFlight[entry.subject] ?? 0
            if entry.stage == .idle && !entry.waitsForResume && (earlier == 0 || mayFollow(entry, behind: earlier)) {
                if earlier == 0 || bytes + entry.size <= window.bytes { send(entry) } else { window.isLimiting = true }
                if entry.isInFlight { bytes += entry.size }
            }
            if entry.isInFlight { inFlight[entry.subject] = earlier + 1 } else { blocked.insert(entry.subject) }
        }
    }

    func sent(_ entry: OutboxEntry) { queues[entry.subject, default: Queue()].lastID = entry.opID }

    func answered(_ entry: OutboxEntry, isAcked: Bool, roundTrip: TimeInterval) {
        if isAcked { window.acked(size: entry.size, roundTrip: roundTrip) }
        guard var queue = queues[entry.subject] else { return }
        if !isAcked { queue.lastIDAtError = queue.lastID }
        if !isAcked || entry.opID > queue.lastIDAtError { queue.isPipelined = isAcked && isOffered }
        queues[entry.subject] = queue
    }

    /// Forgets a queue that is empty, because an app may publish to any number of subjects.
    func forget(_ subject: Subject) { queues[subject] = nil }

    private func mayFollow(_ entry: OutboxEntry, behind earlier: Int) -> Bool {
        // The envelope has no room for `follows`, so a publish near the frame limit is sent as the first of its queue.
        isPipelined(entry.subject) && earlier < Self.maxInFlight && entry.size + 2 * Link.envelope <= maxFrameBytes
    }
}
