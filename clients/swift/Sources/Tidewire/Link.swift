import Foundation

/// What all connections of a client share.
struct Settings: Sendable {
    let nodes: [URL]
    let inOrder: Bool
    let maxBackoff: TimeInterval
    let token: (@Sendable () async throws -> String?)?
    let transport: any Transport
    let report: @Engine @Sendable (TidewireError) -> Void
    let warnings = Warnings()
    let clock = NodeClock()
}

/// A user of a link: a subscription or the outbox.
@Engine
protocol Rider: AnyObject {
    /// The link is ready for ops.
    func opened()

    /// The connection has ended, and open requests get no answer.
    func broke(closeCode: Int?)

    /// An op has come that answers no request. Throws if it breaks the protocol.
    func heard(_ op: Op) throws

    /// The link is paused, or an attempt to connect has failed: with a `refusal` if the cluster has turned it away.
    func offline(refusal: TidewireError?)

    /// The connection has become late, is late since another time, or is no longer late.
    func latenessChanged()
}

extension Rider {
    func heard(_ op: Op) {}

    func latenessChanged() {}

    func offline(refusal: TidewireError?) {}
}

/// A connection that comes back by itself, for as long as it has riders.
@Engine
final class Link {
    static let envelope = 96  // The id, the times and the deadline add at most this many bytes to a frame.
    private static let patience: TimeInterval = 20  // for a connection and each step of the greeting
    private static let ourFault: Set<Int?> = [1007, 1009, 4001, 4009]  // close codes

    private let settings: Settings
    private let account: Account
    private(set) var riders: [any Rider] = []
    private var isPaused: Bool
    private var addresses: Addresses
    private var failures = 0
    private var hasFailed = false  // the last attempt to connect
    private var refusal: TidewireError?  // of that attempt
    private var leastWait: TimeInterval = 0
    private var notBefore: TimeInterval = 0  // The `retry_ms` of a node ends then, by `uptime()`.
    private var alarm: Alarm?  // for the next attempt, or for a connection that is dead; nil: the link is idle

    // Of the current attempt. Its tasks are cancelled when it ends, and then do nothing.
    private var tasks: [Int: Task<Void, Never>] = [:]
    private var lastID = 0
    private var answers: [Int: (Op) throws -> Void] = [:]
    private var maxSilence = patience
    private var isRenewing = false
    private var afterRenewal: [() -> Void] = []
    private var hasServed = false
    private var socket: (any TextSocket)?
    private var out: AsyncStream<String>.Continuation?
    private var url: URL
    private var token: String?
    private var callsAtToken = 0  // The token function had been called this often when this link last got its result.
    private var authed: Op?  // The node has accepted the token with this answer.

    var hasToken: Bool { token != nil }
    /// What is published here is written under the name of the outbox's author.
    var isAuthor: Bool { account.isAuthor(token: token, answer: authed) }

    /// This number rises whenever a connection or an attempt ends.
    private(set) var generation = 0
    /// Ops may be sent.
    private(set) var isReady = false
    /// A node has refused a connection, and none has been ready since.
    private(set) var isRefused = false
    /// The link's connections have been ready for this long in all.
    var connectedTime: TimeInterval { earlierTime + (isReady ? uptime() - readyAt : 0) }
    private var earlierTime: TimeInterval = 0
    private var readyAt: TimeInterval = 0
    /// The largest frame that the node takes.
    private(set) var maxFrameBytes = 0
    /// The cluster's clock minus the device's, in milliseconds. Nil: the node's release does not tell its time.
    private(set) var skew: Int64?
    /// When the last frame came, by ``uptime()``.
    private var heardAt = uptime()
    /// The same by the time of day, which goes on while the device sleeps.
    private(set) var heardOn = Date()
    /// It exists from the node's `welcome` until the connection ends.
    private(set) var lateness: Lateness?
    /// Each `welcome` replaces it, so a new connection sends one publish of each subject first.
    private(set) var pipelining = Pipelining(isOffered: false, maxFrameBytes: 0)

    init(_ settings: Settings, _ account: Account, isPaused: Bool) {
        self.account = account
        self.settings = settings
        self.isPaused = isPaused
        addresses = Addresses(settings.nodes, inOrder: settings.inOrder)
        url = settings.nodes[0]
    }

    /// Adds a rider. If that starts a connection, a token from a call after `tokenSince` others serves it.
    func add(_ rider: any Rider, tokenSince: Int? = nil) {
        if !riders.contains(where: { $0 === rider }) { riders.append(rider) }
        if isReady { rider.opened() } else { start(tokenSince: tokenSince) }
        if isPaused || hasFailed { rider.offline(refusal: refusal) }
    }

    func remove(_ rider: any Rider) { riders.removeAll { $0 === rider } }

    func pause() {
        isPaused = true
        drop()
        for rider in riders { rider.offline(refusal: nil) }
    }

    /// Leaves the connection to one rider, and makes no further one.
    func reserve(for last: any Rider) {
        isPaused = true
        for rider in riders where rider !== last { rider.broke(closeCode: nil) }
    }

    /// Ends a pause, and connects at once.
    func resume() {
        isPaused = true  // so no attempt is planned
        drop()
        isPaused = false
        (failures, notBefore) = (0, 0)
        start()
    }

    /// Replaces the connection or attempt without a backoff. A pause and a node's `retry_ms` still count.
    func networkChanged() {
        guard !isPaused else { return }
        (socket as? any ReplaceableSocket)?.closeToReconnect()
        drop()
        failures = 0
        planAttempt(backoff: 0)
    }

    /// Cuts the backoff short. A node's `retry_ms` still counts.
    func wake() {
        if socket == nil && tasks.isEmpty { networkChanged() }
    }

    /// Connects at once, unless it is connected or about to be.
    func hurry() {
        if socket == nil && tasks.isEmpty { resume() }
    }

    /// Ends a connection whose token may be that of the previous user.
    func reconnect() {
        refusal = nil
        if socket != nil { drop() }
    }

    /// Sends a request and returns its id. `then` throws if the answer breaks the protocol.
    @discardableResult
    func ask(_ op: JSON.Fields, then: @escaping (Op) throws -> Void) -> Int {
        lastID += 1
        answers[lastID] = then
        out?.yield(JSON.object(op + [("id", "\(lastID)")]))
        return lastID
    }

    /// Starts a task that is cancelled when the connection ends.
    @discardableResult
    func run(_ body: @escaping @Engine () async -> Void) -> Task<Void, Never> {
        lastID += 1
        let task = Task { [id = lastID] in
            if !Task.isCancelled { await body() }
            tasks[id] = nil
        }
        tasks[lastID] = task
        return task
    }

    /// Runs a job after a while, unless the connection ends before.
    func later(_ seconds: TimeInterval, _ job: @escaping Engine.Job) {
        run {
            await delay(seconds)
            if !Task.isCancelled { job() }
        }
    }

    /// Sends a GET request to this connection's node, with its token.
    func get(_ path: String, query: String) async throws -> HTTPAnswer {
        var parts = URLComponents(string: URL(string: path, relativeTo: url)?.absoluteString ?? "")
        parts?.scheme = url.scheme == "wss" ? "https" : "http"
        parts?.percentEncodedQuery = query
        guard let url = parts?.url else { throw Malformed("the address of a node") }
        return try await settings.transport.get(url, headers: token.map { ["Authorization": "Bearer \($0)"] } ?? [:])
    }

    /// Gets a fresh token and shows it on this connection. The old one works meanwhile.
    ///
    /// `done` is called when that has succeeded or failed, unless the connection ends before. With `since`, a token is
    /// fresh if the function was called for it after so many other calls. So refused lists share one call.
    func renew(since: Int? = nil, then done: (() -> Void)? = nil) {
        guard isReady, account.tokens.exist else { return done?() ?? () }
        if let since, !isRenewing, callsAtToken > since { return done?() ?? () }
        if let done { afterRenewal.append(done) }
        guard !isRenewing else { return }
        isRenewing = true
        run { [self] in
            var token: String?
            do {
                token = try await account.tokens.fetch(since: since)
            } catch {
                if !Task.isCancelled { report(.unauthenticated, (error as? TidewireError)?.message ?? "\(error)") }
            }
            guard !Task.isCancelled else { return }
            callsAtToken = account.tokens.calls
            if let token { authenticate(token) } else { renew(after: nil) }
        }
    }

    private func endRenewal() {
        let waiting = afterRenewal
        afterRenewal = []
        for done in waiting { done() }
    }

    private func renew(after wait: TimeInterval?) {
        endRenewal()
        later(wait ?? 5) { [self] in
            isRenewing = false
            renew()
        }
    }

    private func report(_ code: TidewireError.Code, _ message: String) { settings.report(TidewireError(code, message)) }

    private func start(tokenSince: Int? = nil) {
        guard alarm == nil, !isPaused, !riders.isEmpty else { return }
        expectAnswer(within: Tokens.patience + Self.patience)
        run { [self] in
            do {
                try await serve(tokenSince: tokenSince)
            } catch {
                guard !Task.isCancelled else { return }
                let closeCode = socket?.closeCode
                var failure: TidewireError?
                if closeCode == 4001 {
                    failure = TidewireError(.unauthenticated, "the token is missing, invalid, expired or revoked")
                } else if closeCode == nil || error is TidewireError {
                    failure = error as? TidewireError ?? TidewireError(.connection, "\(error)")
                }
                fail(failure, closeCode: closeCode)
            }
        }
    }

    private func fail(_ error: TidewireError?, closeCode: Int? = nil) {
        if let error { settings.report(error) }
        hasFailed = !isReady
        drop(closeCode: closeCode)
        guard hasFailed else { return }
        refusal = error?.code == .connection ? nil : error
        if refusal != nil { isRefused = true }
        for rider in riders { rider.offline(refusal: refusal) }
    }

    private func expectAnswer(within seconds: TimeInterval) {
        maxSilence = seconds
        heardAt = uptime()
        watch()
    }

    private func serve(tokenSince: Int?) async throws {
        let fresh = try await account.tokens.fetch(since: tokenSince)  // first: a node does not wait long for it
        try Task.checkCancellation()
        token = fresh
        callsAtToken = account.tokens.calls
        authed = nil
        expectAnswer(within: Self.patience)
        var random = SystemRandomNumberGenerator()
        url = addresses.next(using: &random)
        let socket = settings.transport.connect(to: url, subprotocol: "tidewire.v1.json")
        let (frames, out) = AsyncStream.makeStream(of: String.self)
        (self.socket, self.out) = (socket, out)
        Task {  // one task sends, so ops keep their order
            for await frame in frames { try? await socket.send(frame) }
            socket.close()
        }
        while true {
            let frame = try await socket.receive()
            try Task.checkCancellation()
            lateness?.check()
            heardAt = uptime()
            heardOn = Date()
            try handle(Op(JSON(text: frame)))
            try Task.checkCancellation()
        }
    }

    private func watch() {
        alarm?.cancel()
        alarm = after(heardAt + maxSilence - uptime()) { [self] in
            guard uptime() - heardAt >= maxSilence else { return watch() }
            (socket as? any ReplaceableSocket)?.closeToReconnect()  // the node keeps the presence keys meanwhile
            fail(TidewireError(.connection, "no answer for \(Int(maxSilence)) s"))
        }
    }

    /// Gives up the connection without waiting for its end, and plans the next one.
    private func drop(closeCode: Int? = nil) {
        generation += 1
        lateness?.stop()
        lateness = nil
        out?.finish()
        if let socket { after(1) { socket.close() } }  // if the last ops cannot be sent
        (socket, out) = (nil, nil)
        for task in tasks.values { task.cancel() }
        (tasks, answers) = ([:], [:])
        afterRenewal = []
        if hasServed && !Self.ourFault.contains(closeCode) { failures = 0 }
        earlierTime = connectedTime
        (isReady, isRenewing, hasServed) = (false, false, false)

        let most = min(settings.maxBackoff, 0.25 * TimeInterval(1 << min(failures, 16)))
        if leastWait > 0 { notBefore = uptime() + leastWait }
        (failures, leastWait) = (failures + 1, 0)
        planAttempt(backoff: most * .random(in: 0...1))
        for rider in riders { rider.broke(closeCode: closeCode) }
    }

    private func planAttempt(backoff: TimeInterval) {
        alarm?.cancel()
        alarm = nil
        guard !isPaused else { return }
        alarm = after(max(backoff, notBefore - uptime())) { [self] in
            alarm = nil
            start()
        }
    }

    private func handle(_ op: Op) throws {
        guard let kind = op.kind else { throw Malformed("an op") }
        if ["live", "acked", "hb"].contains(kind) { hasServed = true }
        if kind == "welcome" { skew = nil }
        if let now = op["now"]?.integer {
            let skew = now - Date().milliseconds
            self.skew = skew
            settings.clock.set(skew: skew)
        }
        settings.warnings.addAll(of: op)
        if let id = op["id"]?.integer { return try answers.removeValue(forKey: Int(clamping: id))?(op) ?? () }
        switch kind {
        case "welcome": try greet(op)
        case "hb": lateness?.heartbeat(op)
        case "expiring": renew()
        case "bye":
            leastWait = op.retryAfter ?? 0
            let named = ((try? op["nodes"]?.elements()) ?? []).prefix(16).compactMap { URL(string: $0.string ?? "") }
            addresses.hints = named.filter { $0.scheme == "wss" || $0.scheme == url.scheme }  // never away from TLS
        default:
            for rider in riders { try rider.heard(op) }
        }
    }

    private func greet(_ op: Op) throws {
        guard op["version"]?.integer == 1, let heartbeat = op["heartbeat_ms"]?.integer,
            let most = op["max_frame_bytes"]?.integer
        else { throw Malformed("version 1 of the protocol at \(url)") }
        lateness = Lateness { [weak self] in
            for rider in self?.riders ?? [] { rider.latenessChanged() }
        }
        maxFrameBytes = Int(clamping: most)
        pipelining = Pipelining(isOffered: op.flag("pipelining") == true, maxFrameBytes: maxFrameBytes)
        maxSilence = 2 * min(max(TimeInterval(heartbeat) / 1000, 1), 300)
        watch()
        if let token { return authenticate(token) }
        if op["auth"]?.string == "required" {
            throw TidewireError(.unauthenticated, "the node needs a token: pass one")
        }
        account.connectedAsNobody(hasCookie: op["user"]?.string?.isEmpty == false)
        open()
    }

    private func authenticate(_ token: String) {
        // With the name, the node refuses another user's token before it writes a publish under that.
        let user = authed?["user"]?.string
        let name = user == "" ? nil : user.map(JSON.quote)
        ask([("op", #""auth""#), ("token", JSON.quote(token)), ("user", name)]) { [self] answer in
            if answer.kind == "authed" { return accepted(token, with: answer) }
            if answer.error.code == .otherUser { return drop() }
            if isReady {
                settings.report(answer.error)
                return renew(after: answer.retryAfter)
            }
            leastWait = answer.retryAfter ?? 0
            fail(answer.error)
        }
    }

    private func accepted(_ token: String, with answer: Op) {
        self.token = token
        authed = answer
        isRenewing = false
        account.authenticated(token, answer: answer)
        guard socket != nil else { return }  // the user has changed
        if isReady { endRenewal() } else { open() }
    }

    private func open() {
        (isReady, isRefused, readyAt) = (true, false, uptime())
        hasFailed = false
        refusal = nil
        for rider in riders { rider.opened() }
    }
}
