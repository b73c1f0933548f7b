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
        /// The store has failed.
        public static let storage = Code(rawValue: "storage")
        /// A connection has failed; the client tries again.
        public static let connection = Code(rawValue: "connection")
    }

    public let code: Code
    public let message: String
    /// The message id of the publish that has failed, if any.
    public let mid: String?

    public init(_ code: Code, _ message: String, mid: String? = nil) {
        self.code = code
        self.message = message
        self.mid = mid
    }

    public var errorDescription: String? { "\(code.rawValue): \(message)" }
}
