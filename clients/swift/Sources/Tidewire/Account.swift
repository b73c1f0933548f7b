import Foundation

/// Tracks the current user and the store's owner, and opens the store only if they are the same.
@Engine
final class Account {
    enum Access: Equatable {
        /// The store or the first token has not answered yet.
        case opening
        /// The owner cannot be read now.
        case failing(TidewireError)
        /// A client without a store is always open.
        case open
        /// The store is another user's, or of a format that this release does not know.
        case denied(TidewireError)
    }

    struct Change {
        /// The user seems to have changed, or the store was hidden or shown.
        let isSwitch: Bool
        let mustReconnect: Bool
        /// The store was locked or unlocked, or the publishes are no longer the user's.
        let endsOutbox: Bool
    }

    nonisolated static let otherUser = TidewireError(
        .otherUser, "the token names another user: make a client for each user, with the user's id as storeKey")
    private static let tokenWait: TimeInterval = 0.3

    let tokens: Tokens
    /// It is called after each change of the access.
    var changed: (Change) -> Void = { _ in }
    /// It is called before a token or a connection is used. It gets the earlier user if the token seems to be
    /// another's, and whether that is final, because no node has anything to add.
    var learned: (_ earlier: Identity?, _ isFinal: Bool) -> Void = { _, _ in }
    /// It is called to send a fresh token to a node, because only a node knows whom an opaque token names.
    var verify: () -> Void = {}
    /// It is called when older items are about to move into the store, or the client has stopped using it.
    var reload: () -> Void = {}

    private(set) var access = Access.opening
    /// The latest token was missing, or named nobody.
    private(set) var isNobody = false
    /// The token has stopped matching the owner, and no node has answered since. No connection is ready meanwhile.
    private(set) var awaitsNode = false
    private(set) var current = Identity()

    private let userStore: UserStore
    // The first user whom the client has seen becomes the owner of a store that has none. Without a store that user
    // owns the outbox, until a node names another.
    private var first = Identity()
    private var owner: Identity?  // It is nil until it has been read from the store.
    private var obstacle = Access.opening  // This is the access for as long as the owner is unknown.
    private var hasBegun = false
    private var verifiedToken: String?
    private var isConfirmed = false  // A node has accepted a token of the current user.
    private var isNodeSilent = false  // The last node has accepted a token without naming a user, so tokens decide.
    private var waiting: [Engine.Job] = []
    private var backoff = Backoff(from: 0.1, to: 5)
    private var alarm: Alarm?  // This timer reads the store or polls the token again.
    private(set) var isClosed = false

    init(_ settings: Settings, _ userStore: UserStore) {
        self.userStore = userStore
        tokens = Tokens(settings.token)
        tokens.look = { [weak self] token in
            self?.isNobody = token == nil
            self?.see(Identity(token: token), isFinal: self?.isNodeSilent == true)
        }
    }

    var isLocked: Bool { access == .denied(Self.otherUser) }

    private var claimant: KeylessMove.Claimant { .init(user: current, isConfirmed: isConfirmed) }

    func start() {
        guard userStore.exists else { return decide() }
        guard tokens.exist else { return begin() }
        tokens.prefetch(then: begin)
        after(Self.tokenWait, begin)
    }

    private func begin() {
        guard !hasBegun else { return }
        hasBegun = true
        userStore.scheduleMove(for: claimant)
        readOwner()
    }

    func close() {
        isClosed = true
        tokens.close()
        alarm?.cancel()
        (userStore.isOpen, userStore.isOpenToOutbox) = (false, false)
    }

    /// Runs a job as soon as the access is not ``Access/opening``.
    func whenDecided(_ job: @escaping Engine.Job) {
        if access == .opening { waiting.append(job) } else { job() }
    }

    /// Records that a node has accepted a token.
    func authenticated(_ token: String, answer: Op) {
        verifiedToken = token
        isNobody = answer["user"]?.string == "" && (current.user ?? current.sub) != nil
        isNodeSilent = answer["user"]?.string == nil
        see(Identity(token: token, answer: answer), isFinal: true, isAccepted: true)
    }

    /// Records that a node has accepted a connection without a token, but may have named a user by a cookie.
    func connectedAsNobody(hasCookie: Bool) {
        if hasCookie { leaveIfKeyless() }
        decide(isFinal: true)
        learned(nil, true)
    }

    /// Returns whether a connection would send the outbox's publishes in the name of their author.
    func isAuthor(token: String?, answer: Op?) -> Bool {
        let author = owner ?? current
        let isNamed = token != nil && answer?["user"]?.string != ""
        if isNamed { return author.isSame(as: Identity(token: token, answer: answer)) }
        // A cluster may take user names from a claim that this user's tokens have never had.
        let shown = Identity(token: token)
        return author.isBlank || author.user == nil && !shown.isBlank && author.sub == shown.sub
    }

    /// Deletes everything in the store, unless it is somebody else's.
    func wipe(then done: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        guard !isLocked else { return done(Self.otherUser) }
        userStore.run { [claimant, move = userStore.move] outboxStore -> Bool in
            // The key's part is deleted even if a keyless item cannot be.
            let isKeylessLeft = Result { try move?.discard(for: claimant) == true }
            try outboxStore.wipe(as: claimant.user)
            return try isKeylessLeft.get()
        } then: { result in
            if case .success(true?) = result { done(KeylessMove.left) } else { done(result.failure) }
        }
    }

    private func readOwner() {
        userStore.run { [key = userStore.move?.part.key] in
            try $0.openMeta(key: key)
        } then: { [self] result in
            guard !isClosed, userStore.exists else { return }
            switch result {
            case .success(nil): leaveIfKeyless()
            case .failure(let error):
                obstacle = .failing(error)
                alarm = after(backoff.next()) { self.readOwner() }
            case .success(.newer): obstacle = .denied(OutboxStore.newer)
            case .success(.owned(let stored)) where !stored.isBlank:
                owner = stored
                current.inheritClaim(from: stored)
            case .success: claim(for: first)  // If the owner is corrupt, the key still says whose store this is.
            }
            decide()
            if userStore.planMove(for: claimant, partOwner: owner) { reload() }
            // Keyless publishes must not wait until the app has another reason to connect.
            guard access == .open, tokens.exist, !isNobody, let owner else { return }
            if userStore.move?.needsNode(for: claimant, partOwner: owner) == true { verify() }
        }
    }

    /// Stops using a store without a key, because somebody has logged in, and its items may be anybody's.
    private func leaveIfKeyless() {
        guard userStore.exists, userStore.move?.part.key == nil else { return }
        userStore.report(TidewireError(.storage, StorePart.needsKey))
        (owner, userStore.exists) = (nil, false)
        reload()
    }

    private func claim(for identity: Identity) {
        owner = identity
        if !identity.isBlank { userStore.run { try $0.claim(for: identity) } }
    }

    private func see(_ seen: Identity, isFinal: Bool, isAccepted: Bool = false) {
        guard !isClosed else { return }
        let earlier = current.isSame(as: seen) ? nil : current
        if earlier == nil { current.follow(seen) } else { current = seen }
        if let earlier { current.inheritClaim(from: earlier) }
        isConfirmed = isAccepted || isConfirmed && earlier == nil
        first.learn(from: current)
        decide(isOtherUser: earlier != nil, isFinal: isFinal)
        if userStore.planMove(for: claimant, partOwner: owner) { reload() }
        learned(earlier, isFinal)
    }

    private func decide(isOtherUser: Bool = false, isFinal: Bool = false) {
        guard !isClosed else { return }
        let (before, wasLocked, wasAwaiting) = (access, isLocked, awaitsNode)
        if var known = owner {
            known.learn(from: current)
            if known != owner { claim(for: known) }
            access = known.isSame(as: current) ? .open : .denied(Self.otherUser)
        } else {
            access = userStore.exists ? obstacle : .open
        }
        let isOwner = userStore.exists ? !isLocked : first.isSame(as: current)
        // A client that has had only one token has nothing of the owner's to hold back.
        awaitsNode = !isOwner && !isFinal && (wasAwaiting || before == .open && !tokens.isSteady)
        let isNewOwner = !userStore.exists && !isOwner && !awaitsNode
        if isNewOwner { first = current } else if !userStore.exists && isOwner { first.follow(current) }
        guard access != before || isOtherUser || isNewOwner || awaitsNode != wasAwaiting else { return }
        (userStore.isOpen, userStore.isOpenToOutbox) = (access == .open, access == .open || awaitsNode)
        if case .denied(let error) = access { userStore.report(error) }
        if isLocked { waitForOwner() }
        let isOpening = before == .opening || userStore.exists && owner == nil
        let hasFlipped = (isLocked || awaitsNode) != (wasLocked || wasAwaiting)
        let hasLockChanged = (isLocked && !awaitsNode) != (wasLocked && !wasAwaiting)
        changed(
            Change(
                isSwitch: isOtherUser || isNewOwner || !isOpening && hasFlipped,
                mustReconnect: isOtherUser || !wasAwaiting,
                endsOutbox: isNewOwner || (isOpening ? isOtherUser : hasLockChanged)))
        for job in exchange(&waiting, with: []) { whenDecided(job) }
    }

    private func waitForOwner() {
        alarm?.cancel()
        alarm = Task {
            var backoff = Backoff(from: 5, to: 24)
            while true {
                await delay(backoff.next())
                guard isLocked, !Task.isCancelled else { return }
                tokens.dropSpare()
                let token = try? await tokens.fetch()
                if isLocked && token != nil && token != verifiedToken { verify() }
            }
        }
    }
}
