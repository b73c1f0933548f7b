import Foundation

/// Subscribes to the subjects at which replies will appear. A reply is the current state of its key, so a subscription
/// (a watch) finds it no matter when or on which node it begins.
@Engine
final class Watches {
    private typealias Slot = (request: OutboxEntry, watch: Watch?)

    private static let maxCount = 64  // A node limits the subscriptions of a session, and the app needs some too.
    private static let rotateAfter: TimeInterval = 5  // A live watch gives way to waiting requests after this time.

    private let links: Links
    private weak var outbox: Outbox?
    private var slots: [Slot] = []  // The request that has waited longest comes first.
    private var check: Slot?
    // This user may read replies: a watch has become live, and none has been refused since.
    private var areReadable = false
    private var alarm: Alarm?

    init(_ links: Links, _ outbox: Outbox) {
        self.links = links
        self.outbox = outbox
    }

    /// Returns whether a publish may be sent now. A request must wait until a check has shown that the user may read
    /// replies, and this call starts that check.
    func allow(_ entry: OutboxEntry) -> Bool {
        guard entry.reply != nil, !areReadable else { return true }
        if check == nil { check = (entry, watch(entry)) }
        return false
    }

    /// Rotates the limited number of watches among the requests that wait for a reply. `awaited` lists these requests.
    func update(_ awaited: [OutboxEntry]) {
        if check?.request.isBetweenAttempts == false { endCheck() }
        let wanted = Set(awaited.map(\.key))
        let known = Set(slots.map(\.request.key))
        for slot in slots where !wanted.contains(slot.request.key) { slot.watch?.close() }
        slots.removeAll { !wanted.contains($0.request.key) }
        for request in awaited where !known.contains(request.key) { slots.append((request, nil)) }
        rotate()
    }

    func close() {
        endCheck()
        update([])
    }

    private func rotate() {
        let now = Date().milliseconds
        endStaleWatches(now: now)
        let free = slots.indices.filter { slots[$0].watch == nil }
        for i in free.prefix(Self.maxCount - (slots.count - free.count)) {
            let next = watch(slots[i].request)
            slots[i].watch = next
        }
        alarm?.cancel()
        guard !slots.isEmpty else { return }
        // Timers do not run while the device sleeps, so the wait is capped.
        let next = slots.compactMap(\.request.until).filter { $0 > now }.min()
        alarm = after(min(next.map { TimeInterval($0 - now) / 1000 } ?? Self.rotateAfter, Self.rotateAfter)) {
            self.rotate()
        }
    }

    private func endStaleWatches(now: Int64) {
        var excess = slots.count - Self.maxCount
        var staying: [Slot] = []
        var requeued: [Slot] = []
        for (request, watch) in slots {
            // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
            let isStale = request.isLate(at: now) && !request.isLate(at: watch?.begun ?? now)
            let mustYield = excess > 0 && uptime() - (watch?.firstLive ?? .infinity) >= Self.rotateAfter
            guard isStale || mustYield else {
                staying.append((request, watch))
                continue
            }
            excess -= 1
            watch?.close()
            requeued.append((request, nil))
        }
        slots = staying + requeued
    }

    private func watch(_ request: OutboxEntry) -> Watch? {
        guard let subject = request.reply else { return nil }
        return Watch(links, subject) { [self] reply in
            seen(reply, for: request)
        } denied: { [self] error in
            areReadable = false
            outbox?.missed(request, error.code, "cannot read the reply at \(subject.text): \(error.message)")
        }
    }

    private func seen(_ reply: Message?, for request: OutboxEntry) {
        areReadable = true
        endCheck()
        if let begun = slots.first(where: { $0.request === request })?.watch?.begun {
            if let reply {
                outbox?.replied(request, reply)
            } else if request.isLate(at: begun) {
                outbox?.missed(request, .expired, "no reply has come at \(request.reply?.text ?? "") in its time")
            }
        }
        outbox?.advance()
    }

    private func endCheck() {
        check?.watch?.close()
        check = nil
    }
}
