import Foundation

/// Looks for the replies to requests. A reply is state, so it does not matter when or on which node a watch begins.
@Engine
final class Watches {
    private typealias Slot = (request: OutboxEntry, watch: Watch?)

    private static let maxWatches = 64  // a session has a limit, and the app needs subscriptions too
    private static let rotateAfter: TimeInterval = 5  // for how long a watch keeps its place while others wait

    private let links: Links
    private weak var outbox: Outbox?
    private var slots: [Slot] = []  // the request that has waited longest is first
    private var check: Slot?
    private var areReadable = false  // a watch has been live, and none was refused since
    private var alarm: Alarm?

    init(_ links: Links, _ outbox: Outbox) {
        self.links = links
        self.outbox = outbox
    }

    /// Returns whether a publish may be sent. If not, its reply could be unreadable, and that is being found out.
    func allow(_ entry: OutboxEntry) -> Bool {
        guard entry.reply != nil, !areReadable else { return true }
        if check == nil { check = (entry, watch(entry)) }
        return false
    }

    /// Ends the watches whose turn is over, and begins those that are due. `awaited` are the requests that need one.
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
        for i in free.prefix(Self.maxWatches - (slots.count - free.count)) {
            let next = watch(slots[i].request)
            slots[i].watch = next
        }
        alarm?.cancel()
        guard !slots.isEmpty else { return }
        // Timers stand still while the device sleeps, so none is trusted for long.
        let next = slots.compactMap(\.request.until).filter { $0 > now }.min()
        alarm = after(min(next.map { TimeInterval($0 - now) / 1000 } ?? Self.rotateAfter, Self.rotateAfter)) { self.rotate() }
    }

    private func endStaleWatches(now: Int64) {
        var excess = slots.count - Self.maxWatches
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
