import Foundation

/// What went wrong, with a ``code`` to branch on.
public struct TidewireError: LocalizedError, Equatable, Sendable {
    /// One of the protocol's codes, such as `bad_subject`, or one of the client's.
    public struct Code: RawRepresentable, Hashable, Sendable {
        public let rawValue: String

        public init(rawValue: String) { self.rawValue = rawValue }

        /// The token lacks the permission.
        public static let forbidden = Code(rawValue: "forbidden")
        /// The token is missing, invalid, expired or revoked.
        public static let unauthenticated = Code(rawValue: "unauthenticated")
        /// The cluster cannot do it now.
        public static let unavailable = Code(rawValue: "unavailable")
        public static let badRequest = Code(rawValue: "bad_request")
        public static let tooLarge = Code(rawValue: "too_large")
        /// The topic was deleted.
        public static let topicGone = Code(rawValue: "topic_gone")
        /// Too many publishes wait.
        public static let queueFull = Code(rawValue: "queue_full")
        /// A publish has failed, but may have been written.
        public static let uncertain = Code(rawValue: "uncertain")
        /// The client was closed, and the next one with this store sends the publish.
        public static let stored = Code(rawValue: "stored")
        /// The client was closed.
        public static let closed = Code(rawValue: "closed")
        /// The token names another user than the one whose store or publish this is.
        public static let otherUser = Code(rawValue: "other_user")
        /// A publish has not reached a node within its ``PublishOptions/expires``.
        public static let expired = Code(rawValue: "expired")
        /// A publish was withdrawn.
        public static let aborted = Code(rawValue: "aborted")
        /// There are too many connections, subscriptions or keys.
        public static let limit = Code(rawValue: "limit")
        /// The store has failed.
        public static let storage = Code(rawValue: "storage")
        /// A connection has failed; the client tries again.
        public static let connection = Code(rawValue: "connection")
    }

    public let code: Code
    public let message: String
    /// The message id of the publish that has failed, if any.
    public let mid: String?
    /// The subject of that publish.
    public internal(set) var subject: String?
    /// The value of that publish.
    public internal(set) var value: Value?

    public init(_ code: Code, _ message: String, mid: String? = nil) {
        self.code = code
        self.message = message
        self.mid = mid
    }

    /// Makes what a ``TextSocket`` throws if its handshake gets this HTTP status; nil if that is no refusal.
    public init?(handshakeStatus status: Int) {
        let codes: [Int: Code] = [401: .unauthenticated, 403: .forbidden, 429: .limit, 503: .unavailable]
        guard let code = codes[status] else { return nil }
        self.init(code, "the connection was refused with the status \(status); the client tries again")
    }

    init(ofStore error: any Error) {
        let ours = error as? TidewireError
        self.init(ours?.code == .otherUser ? .otherUser : .storage, ours?.message ?? "\(error)")
    }

    public var errorDescription: String? { "\(code.rawValue): \(message)" }
}
