import Foundation

/// Brings the keys that the node has in line with those that the app holds.
@Engine
final class Holds: Rider {
    /// A subject that is held.
    @Engine
    private final class Key {
        let subject: Subject
        var holders: [Holder] = []  // the value of the last one counts
        var backoff = Backoff(from: 1, to: 24)
        private(set) var state = Hold.State()
        var previous: String?  // the full subject on an earlier connection, until a node replaces it
        var wait: Wait?  // It is set while a value is unsent, and has the deadline of the oldest such value.
        var needsUser = false  // its holds are a user's, so they are not sent without that user's token

        // Of the current connection.
        var sent: Holder.Field?  // the value that need not be sent again
        var waits = 0  // for answers and timers; nothing is sent meanwhile
        var isStuck = false  // another value would be refused too, and count as a bad request

        init(_ subject: Subject) { self.subject = subject }

        /// Without its user, the key is about to be let go.
        var shown: Hold.State {
            Hold.State(subject: state.error?.code == .unauthenticated ? nil : state.subject, error: state.error)
        }

        func show(_ full: String?, _ error: TidewireError?) {
            state = Hold.State(subject: full, error: error)
            for holder in holders { holder.show(shown) }
        }
    }

    private let links: Links
    private var keys: [Key] = []
    private var closed: TidewireError?
    private var pollBackoff = Backoff(from: 1, to: 24)
    private var isLoggedOut = false  // The user's token went missing, and no user has been named since.
    private var isPolling = false  // a timer asks for a token
    private var retries: [UUID: Engine.Job] = [:]  // Each of these jobs follows a backoff that still runs.

    private static let loggedOut = TidewireError(.unauthenticated, "the user has logged out")

    private var hasUser: Bool { !links.account.isNobody && !links.account.current.isBlank }
    private var link: Link { links.first }

    init(_ links: Links) { self.links = links }

    func add(_ holder: Holder, _ value: Holder.Field) {
        if key(holder.subject) == nil { keys.append(Key(holder.subject)) }
        guard let key = key(holder.subject) else { return }
        holder.value = value
        holder.isForNextUser = isLoggedOut
        key.wait = links.starts.newWait(replacing: key.holders.isEmpty ? nil : key.wait)
        holder.show(key.shown)
        if key.holders.isEmpty { key.needsUser = hasUser }
        key.holders.append(holder)
        if let closed { end(holder, closed) } else { sendSoon() }
    }

    func set(_ holder: Holder, _ value: Holder.Field) {
        guard holder.value != value, let key = take(holder) else { return }
        holder.value = value
        key.wait = links.starts.newWait(replacing: key.wait)
        key.holders.append(holder)
    }

    func end(_ holder: Holder, _ reason: TidewireError?) {
        guard take(holder) != nil else { return }
        holder.show(Hold.State(subject: nil, error: reason))
        holder.listeners.finish()
    }

    /// More is known of the user. A token may be missing only for a moment, so the holds wait for the next.
    func learned(earlier: Identity?, isFinal: Bool) {
        let isNamed = earlier != nil || isFinal && hasUser
        isLoggedOut = isLoggedOut && !isNamed || !hasUser && !links.account.current.isBlank
        for holder in keys.flatMap(\.holders) {
            let user = holder.user ?? (holder.isForNextUser ? nil : earlier)
            if isNamed { holder.isForNextUser = false }
            holder.user = isFinal ? nil : user
            guard isFinal, user?.isSame(as: links.account.current) == false else { continue }
            key(holder.subject)?.previous = nil
            end(holder, TidewireError(.otherUser, "another user has logged in"))
        }
        if hasUser { pollBackoff.reset() }
        for key in keys {
            if hasUser { key.needsUser = true }
            guard key.needsUser && !hasUser else { continue }
            key.sent = nil
            key.show(key.state.subject, Self.loggedOut)
        }
        if !keys.isEmpty { sendSoon() }
    }

    /// Ends the backoff of refused holds, because the user may just have got the permission.
    func retry() {
        for id in Array(retries.keys) { endBackoff(id) }
    }

    private func endBackoff(_ id: UUID) { retries.removeValue(forKey: id)?() }

    func close(_ reason: TidewireError) {
        closed = reason
        for holder in keys.flatMap(\.holders) { end(holder, reason) }
    }

    private func key(_ subject: Subject?) -> Key? { keys.first { $0.subject == subject } }

    /// Takes a holder out of its key, unless it has ended.
    private func take(_ holder: Holder) -> Key? {
        guard let key = key(holder.subject), let i = key.holders.firstIndex(where: { $0 === holder }) else {
            return nil
        }
        key.holders.remove(at: i)
        sendSoon()
        return key
    }

    /// A screen may close a hold and make the next one at once, and the key should outlast that.
    private func sendSoon() { Engine.post { self.sendAll() } }

    private func sendAll() {
        keys.removeAll { $0.holders.isEmpty && $0.state.subject == nil && $0.waits == 0 && !$0.isStuck }
        if keys.isEmpty { links.leave(link, self) } else { link.add(self) }
    }

    func opened() {
        // An app in the background that connects for its outbox must not seem to be there.
        for key in keys where !links.isPaused && key.waits == 0 { send(key) }
    }

    private func send(_ key: Key) {
        let isSuspended = key.needsUser && !(hasUser && link.isAuthor)
        if isSuspended && !key.holders.isEmpty { pollToken() }
        let value = isSuspended ? nil : key.holders.last?.value
        if value != nil && value == key.sent { key.wait = nil }
        guard value == nil ? key.state.subject != nil : !key.isStuck && value != key.sent else { return }
        if value != nil && links.starts.mustWait(key.wait) { return }
        if value != nil { key.wait = nil }
        var op: JSON.Fields = [("op", #""hold""#), ("subject", JSON.quote(key.subject.text))]
        if let value { op.append((value.name, String(decoding: value.text, as: UTF8.self))) }
        if value != nil, let previous = key.previous { op.append(("previous", JSON.quote(previous))) }
        key.sent = value
        // The node would close the connection, again and again.
        guard JSON.object(op).utf8.count + Link.envelope <= link.maxFrameBytes else {
            return key.show(key.state.subject, TidewireError(.tooLarge, "the value is too large for a hold"))
        }
        key.waits += 1
        link.ask(op) { [self] answer in
            key.waits -= 1
            answered(key, answer, hasValue: value != nil)
            sendAll()
        }
    }

    private func pollToken() {
        guard !isPolling else { return }
        isPolling = true
        let again: Engine.Job = { [self] in
            isPolling = false
            sendAll()
        }
        let calls = links.account.tokens.calls
        link.later(pollBackoff.next()) { [self] in
            if hasUser && link.isAuthor { again() } else { link.renew(since: calls) { again() } }
        }
    }

    private func answered(_ key: Key, _ answer: Op, hasValue: Bool) {
        if answer.kind == "held" || (!hasValue && answer.retryAfter == nil) {
            key.backoff.reset()
            key.previous = nil
            key.show(hasValue ? answer.subject?.text : nil, key.needsUser && !hasUser ? Self.loggedOut : nil)
            if !hasValue { useRoom() }
            return
        }
        let error = answer.error
        if answer.retryAfter != nil || error.code == .forbidden || error.code == .unauthenticated {
            send(key, after: answer.retryAfter)
        } else {
            key.isStuck = error.code != .tooLarge
        }
        key.show(key.state.subject, error)
    }

    private func send(_ key: Key, after wait: TimeInterval?) {
        key.sent = nil
        key.waits += 1
        let again: Engine.Job = { [self] in
            key.waits -= 1
            sendAll()
        }
        if let wait { return link.later(wait, again) }
        let calls = links.account.tokens.calls
        let id = UUID()
        retries[id] = { [self] in
            // A fresher token may have the permission.
            if key.holders.isEmpty { again() } else { link.renew(since: calls) { again() } }
        }
        link.later(key.backoff.next()) { self.endBackoff(id) }
    }

    /// The node has one key less, so one that was too many may fit.
    private func useRoom() {
        for key in keys where key.state.error?.code == .limit {
            key.isStuck = false
            key.sent = nil
        }
    }

    func heard(_ op: Op) {
        guard op.kind == "unheld", let key = key(op.subject) else { return }
        let reason = TidewireError.Code(rawValue: op["reason"]?.string ?? "")
        let isBadValue = op.retryAfter == nil && (reason == .badRequest || reason == .tooLarge)
        if !isBadValue { send(key, after: op.retryAfter) }
        key.show(nil, TidewireError(reason, "the node has ended the hold of \(key.subject.text)"))
        useRoom()
        sendAll()
    }

    func broke(closeCode: Int?) {
        isPolling = false
        retries = [:]
        for key in keys {
            key.previous = key.state.subject ?? key.previous
            key.sent = nil
            key.waits = 0
            key.isStuck = false
            key.show(nil, key.state.error)
        }
        sendSoon()
    }
}
