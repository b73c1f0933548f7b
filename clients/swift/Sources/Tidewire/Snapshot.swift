import Foundation

/// The order of a list.
public enum Order: String, Sendable {
    /// By the bytes of the keys, so `10` comes before `9`.
    case key
    /// The reverse of ``key``.
    case keyDescending = "-key"
    /// The latest change first.
    case changedDescending = "-changed"
}

/// A list at one moment: a whole state, never half of one.
public struct Snapshot: Equatable, Sendable {
    /// The newest record of each key, in the list's order.
    public var records: [Message] = []
    /// The list is up to date. It is false without a connection, and while the list is over ten seconds behind Kafka.
    public var isLive = false
    /// When the records were last known to be up to date, by the device's clock. Nil: they are not loaded yet.
    public var asOf: Date?
    /// ``LiveList/more()`` may find more records.
    public var hasMore = false
    /// Why the cluster refuses the list or its connection, or why `more` has failed. The list asks again by itself.
    /// A lost network is not an error.
    public var error: TidewireError?

    /// Makes the snapshot of a list that is not loaded yet.
    public init() {}

    /// Decodes the JSON of all records.
    public func values<T: Decodable>(_ type: T.Type = T.self, with decoder: JSONDecoder = JSONDecoder()) throws -> [T] {
        try records.map { try $0.value.decode(type, with: decoder) }
    }
}

/// What a list asks for. Lists with equal queries share a subscription.
struct Query: Hashable, Sendable {
    let subject: Subject
    let filterBytes: [UInt8]  // see Subject
    let order: Order
    let limit: Int?
    let conflate: Int64  // milliseconds
    var isStored = true

    var filter: String? { filterBytes.isEmpty ? nil : String(decoding: filterBytes, as: UTF8.self) }
}
