import Foundation

/// Subscribes to the subjects at which replies will appear. A reply is the current state of its key, so a subscription
/// (a watch) finds it no matter when or on which node it begins.
///
/// If more requests wait than there may be watches, they take turns, and an urgent one goes first. One more
/// subscription, to all new replies of the user, then tells which are urgent.
@Engine
final class Watches {
    private typealias Slot = (request: OutboxEntry, watch: Watch?)

    private static let few = 8
    private static let rotateAfter: TimeInterval = 5  // A live watch gives way to waiting requests after this time.

    private let links: Links
    private weak var outbox: Outbox?
    private var slots: [Slot] = []  // The request that has waited longest comes first.
    private var limit = WatchLimit()
    private var check: Slot?
    private var newReplies: NewReplies?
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
        for request in awaited where !known.contains(request.key) {
            request.isUrgent = true
            slots.append((request, nil))
        }
        rotate()
    }

    /// Frees subscriptions, because the cluster has refused one to a subject with `limit`.
    func limited(_ subject: Subject, isTemporary: Bool) {
        let live = slots.filter { $0.watch?.isLive == true }
        let active = live + slots.filter { $0.watch?.isLive == false }
        // A final refusal may be about a list that is too long, which no free subscription helps.
        guard isTemporary || active.count > Self.few else { return }
        let isExhausted = limit.reduce(used: active.count + (newReplies == nil ? 0 : 1))
        for (request, watch) in active.dropFirst(limit.size) {
            if watch?.isLive == false { request.isUrgent = true }
            requeue(request)
        }
        if isExhausted && active.contains(where: { $0.request.reply == subject }) {
            for (request, _) in slots where request.isLate(at: Date().milliseconds) { outbox?.giveUp(request) }
        }
        if check?.request.reply == subject { outbox?.checkLimited() }
        rotate()
    }

    func close() {
        endCheck()
        update([])
    }

    private func rotate() {
        let now = Date().milliseconds
        // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
        for (request, watch) in slots where request.isLate(at: now) && !request.isLate(at: watch?.begun ?? .min) {
            request.isUrgent = true
            if watch != nil { requeue(request) }
        }
        for request in makeRoom() {
            request.isUrgent = false
            let next = watch(request)
            if let i = slots.firstIndex(where: { $0.request === request }) { slots[i].watch = next }
        }
        updateNewReplies()
        alarm?.cancel()
        guard !slots.isEmpty else { return }
        // Timers do not run while the device sleeps, so the wait is capped.
        let next = slots.compactMap(\.request.until).filter { $0 > now }.min()
        alarm = after(min(next.map { TimeInterval($0 - now) / 1000 } ?? Self.rotateAfter, Self.rotateAfter)) {
            self.rotate()
        }
    }

    /// Ends the live watches that must give way, and returns the requests whose turn it is.
    private func makeRoom() -> [OutboxEntry] {
        let waiting = slots.filter { $0.watch == nil }.map(\.request)
        var urgent = waiting.filter(\.isUrgent)
        var room = limit.size - (slots.count - waiting.count)
        // A new request must not wait until all old ones have had their turn.
        if waiting.count > room { urgent.reverse() }
        for (request, watch) in slots {
            guard let firstLive = watch?.firstLive else { continue }
            guard room < (uptime() - firstLive < Self.rotateAfter ? urgent.count : waiting.count) else { continue }
            requeue(request)
            room += 1
        }
        return Array((urgent + waiting.filter { !$0.isUrgent }).prefix(room))
    }

    private func requeue(_ request: OutboxEntry) {
        guard let i = slots.firstIndex(where: { $0.request === request }) else { return }
        let old = slots.remove(at: i)
        slots.append((request, nil))
        old.watch?.close()
    }

    private func updateNewReplies() {
        // The subscription needs a connection of its own, so it is not closed as soon as all requests fit again.
        // It must not take the last place from the watches.
        if slots.count <= limit.size / 2 || limit.size == 1 {
            newReplies?.close()
            newReplies = nil
        } else if slots.count > limit.size, newReplies == nil, let newest = slots.last?.request {
            newReplies = NewReplies(links, like: newest) { [self] in markUrgent($0) }
        }
    }

    /// Marks the requests with this reply subject, or all of them.
    private func markUrgent(_ reply: Subject?) {
        for (request, watch) in slots where reply == nil || request.reply == reply {
            request.isUrgent = true
            if reply != nil && watch == nil { requeue(request) }
        }
        rotate()
    }

    private func watch(_ request: OutboxEntry) -> Watch? {
        guard let subject = request.reply else { return nil }
        return Watch(links, subject) { [self] reply in
            seen(reply, for: request)
        } unreadable: { [self] in
            // The deadline moves to just after now, so that the next watch is the last.
            request.until = request.until.map { min($0, Date().milliseconds + 1) }
            rotate()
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
                let subject = request.reply?.text ?? ""
                outbox?.missed(request, .expired, "no reply has come at \(subject) in its time, or it is unreadable")
            }
        }
        outbox?.advance()
    }

    private func endCheck() {
        check?.watch?.close()
        check = nil
    }
}
