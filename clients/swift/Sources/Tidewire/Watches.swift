import Foundation

/// Looks for the replies to requests. A reply is state, so it does not matter when or on which node a watch begins.
@Engine
final class Watches {
    private typealias Turn = (request: Letter, watch: Watch?)

    private static let most = 64  // a session has a limit, and the app needs subscriptions too
    private static let turn: TimeInterval = 5  // for how long a watch keeps its place while others wait

    private let links: Links
    private weak var outbox: Outbox?
    private var turns: [Turn] = []  // the request that has waited longest is first
    private var check: Turn?
    private var areReadable = false  // a watch has been live, and none was refused since
    private var alarm: Alarm?

    init(_ links: Links, _ outbox: Outbox) {
        self.links = links
        self.outbox = outbox
    }

    /// Returns whether a publish may be sent. If not, its reply could be unreadable, and that is being found out.
    func allow(_ letter: Letter) -> Bool {
        guard letter.reply != nil, !areReadable else { return true }
        if check == nil { check = (letter, watch(letter)) }
        return false
    }

    /// Ends the watches whose turn is over, and begins those that are due. `awaited` are the requests that need one.
    func review(_ awaited: [Letter]) {
        if check?.request.isResting == false { endCheck() }
        let wanted = Set(awaited.map(\.key))
        let known = Set(turns.map(\.request.key))
        for turn in turns where !wanted.contains(turn.request.key) { turn.watch?.close() }
        turns.removeAll { !wanted.contains($0.request.key) }
        for request in awaited where !known.contains(request.key) { turns.append((request, nil)) }
        takeTurns()
    }

    func close() {
        endCheck()
        review([])
    }

    private func takeTurns() {
        let now = Date().milliseconds
        endTurns(now: now)
        let free = turns.indices.filter { turns[$0].watch == nil }
        for i in free.prefix(Self.most - (turns.count - free.count)) {
            let next = watch(turns[i].request)
            turns[i].watch = next
        }
        alarm?.cancel()
        guard !turns.isEmpty else { return }
        // Timers stand still while the device sleeps, so none is trusted for long.
        let next = turns.compactMap(\.request.until).filter { $0 > now }.min()
        alarm = after(min(next.map { TimeInterval($0 - now) / 1000 } ?? Self.turn, Self.turn)) { self.takeTurns() }
    }

    private func endTurns(now: Int64) {
        var crowd = turns.count - Self.most
        var staying: [Turn] = []
        var resting: [Turn] = []
        for (request, watch) in turns {
            // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
            let isStale = request.isLate(at: now) && !request.isLate(at: watch?.begun ?? now)
            let mustYield = crowd > 0 && uptime() - (watch?.firstLive ?? .infinity) >= Self.turn
            guard isStale || mustYield else {
                staying.append((request, watch))
                continue
            }
            crowd -= 1
            watch?.close()
            resting.append((request, nil))
        }
        turns = staying + resting
    }

    private func watch(_ request: Letter) -> Watch? {
        guard let subject = request.reply else { return nil }
        return Watch(links, subject) { [self] reply in
            seen(reply, for: request)
        } denied: { [self] error in
            areReadable = false
            outbox?.missed(request, error.code, "cannot read the reply at \(subject.text): \(error.message)")
        }
    }

    private func seen(_ reply: Message?, for request: Letter) {
        areReadable = true
        endCheck()
        if let begun = turns.first(where: { $0.request === request })?.watch?.begun {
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
