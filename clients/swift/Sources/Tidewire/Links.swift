/// The connections of a client. A record does not name its subscription, so subjects that overlap need one each.
@Engine
final class Links {
    let settings: Settings
    let account: Account
    /// Carries the publishes, and stays open without riders.
    let first: Link
    let starts: Starts
    /// The calls for earlier records wait on this.
    let changes = Changes()
    /// It is called with a subject that was refused with `limit`, and with whether that is asked for again.
    var limited: (Subject, _ isTemporary: Bool) -> Void = { _, _ in }
    /// It is called when a list that was forbidden is live again.
    var permitted: () -> Void = {}
    private var all: [Link]
    private(set) var isPaused = false
    private var nextBadRequest = uptime()
    private lazy var probe = Probe(first)

    init(_ settings: Settings, _ account: Account) {
        self.account = account
        self.settings = settings
        first = Link(settings, account, isPaused: false)
        all = [first]
        starts = Starts(first)
    }

    /// Returns a link on which nothing overlaps with a subject.
    func take(for subject: Subject) -> Link {
        let free = all.first { !$0.riders.contains { ($0 as? Subscription)?.subject.overlaps(subject) == true } }
        let link = free ?? Link(settings, account, isPaused: isPaused)
        if free == nil { all.append(link) }
        return link
    }

    /// Returns whether a list that was refused with a code may ask again now.
    ///
    /// A node forgives one bad request a second, and closes the connection after many.
    func mayRepeat(_ code: TidewireError.Code) -> Bool {
        guard ["bad_request", "bad_subject", "limit"].contains(code.rawValue) else { return true }
        guard uptime() >= nextBadRequest else { return false }
        nextBadRequest = uptime() + 2
        return true
    }

    func leave(_ link: Link, _ rider: any Rider) {
        link.remove(rider)
        guard link !== first, link.riders.isEmpty else { return }
        link.pause()
        all.removeAll { $0 === link }
    }

    /// With `exceptFirst`, the link of the publishes connects instead.
    func pause(exceptFirst: Bool = false) {
        isPaused = true
        starts.isEnding = true
        for link in all {
            if exceptFirst && link === first { link.hurry() } else { link.pause() }
        }
    }

    /// Pauses, but the first link keeps its connection for one rider.
    func pause(reservingFor sender: any Rider) {
        isPaused = true
        starts.isEnding = true
        for link in all {
            if link === first { link.reserve(for: sender) } else { link.pause() }
        }
    }

    func reconnect() {
        for link in all { link.reconnect() }
    }

    /// Shows a fresh token to a node, also if nothing else needs a connection.
    func verify() {
        if first.isReady { first.renew() } else { first.add(probe) }
    }

    func resume() {
        isPaused = false
        starts.isEnding = false
        for link in all { link.resume() }
    }

    func wake() {
        for link in all { link.wake() }
    }

    func networkChanged() {
        for link in all { link.networkChanged() }
    }
}

/// Rides a link until that is open.
@Engine
private final class Probe: Rider {
    private weak var link: Link?

    init(_ link: Link) { self.link = link }

    func opened() { link?.remove(self) }

    func broke(closeCode: Int?) {}
}
