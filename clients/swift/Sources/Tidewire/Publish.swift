import Foundation

/// When a publish counts as done.
public enum Ack: String, Sendable {
    /// All in-sync replicas in Kafka have the record.
    case kafka
    /// The Tidewire cluster has committed it as well.
    case replicated
}

/// Where a published record is.
public struct Acked: Equatable, Sendable {
    public let mid: String
    public let partition: Int64
    public let offset: Int64
    /// There with ``Ack/replicated``, except for a very old duplicate.
    public let position: Position?
    /// An earlier attempt had written the record.
    public let isDuplicate: Bool
}

/// A publish or a request that waits for its answer.
public struct Pending: Equatable, Sendable {
    /// How far a request is.
    public enum State: String, Sendable {
        /// It waits for the cluster.
        case queued
        /// It waits for the backend's reply.
        case sent
    }

    public let mid: String
    public let subject: String
    public let value: Value
    /// Nil for a publish.
    public internal(set) var state: State?
}

/// A publish that is not sent any more. It was not written, unless its code is `uncertain`.
public struct Refused: Equatable, Sendable {
    public let mid: String
    public let subject: String
    public let value: Value
    public let headers: [String: String]
    public let code: TidewireError.Code
    public let message: String
}

/// What a publish has besides its subject and value.
public struct PublishOptions: Sendable {
    public var headers: [String: String]
    /// The same message id with the same subject is the same record. Nil: a random one.
    public var mid: String?
    public var ack: Ack
    /// After so many seconds no attempt starts, and the node refuses one that arrives late. Nil: it waits for ever.
    public var expires: TimeInterval?

    public init(headers: [String: String] = [:], mid: String? = nil, ack: Ack = .kafka) {
        self.headers = headers
        self.mid = mid
        self.ack = ack
    }

    public init(headers: [String: String] = [:], mid: String? = nil, ack: Ack = .kafka, expires: TimeInterval?) {
        self.init(headers: headers, mid: mid, ack: ack)
        self.expires = expires
    }

    /// Returns a `pub` without its id and times.
    func op(_ subject: String, _ value: Value) throws(TidewireError) -> JSON.Fields {
        let headers = headers.isEmpty ? nil : JSON.object(headers.map { ($0, JSON.quote($1)) })
        let fields: JSON.Fields = [
            ("op", #""pub""#), ("subject", JSON.quote(subject)), ("mid", JSON.quote(mid ?? randomID())),
            ("headers", headers), ("ack", ack == .kafka ? nil : JSON.quote(ack.rawValue)),
        ]
        return try fields + value.field()
    }
}

/// Returns 128 random bits as hexadecimal digits.
func randomID() -> String { (0..<16).map { _ in UInt8.random(in: .min ... .max).hex }.joined() }
