import Foundation

/// A record of Kafka.
public struct Message: Identifiable, Equatable, Sendable {
    /// The same for all records of one subject. Unlike the `String`, it tells apart keys that only look the same.
    public struct ID: Hashable, Sendable {
        let subject: Subject
    }

    public let id: ID
    public let position: Position
    let milliseconds: Int64
    let op: Op

    /// Reads the protocol's `msg`, for example to make a message for a preview or a test.
    public init(frame: String) throws { try self.init(Op(JSON(text: frame))) }

    init(_ op: Op) throws {
        guard let subject = op.subject, let time = op["ts"].flatMap({ Int64($0.text) }) else {
            throw Malformed("a record")
        }
        id = ID(subject: subject)
        position = try Position(op["pos"])
        milliseconds = time
        self.op = op
    }

    /// `/topic/key`, also if you subscribed to a pattern.
    public var subject: String { id.subject.text }

    /// Kafka's timestamp.
    public var timestamp: Date { Date(milliseconds: milliseconds) }

    public var value: Value { Value(in: op) }

    /// The bytes of the value in any of its forms, or nil if the record ``isNull``. Use them for a binary format,
    /// because some of its values happen to be valid UTF-8 or JSON, and so are not ``Value/bytes(_:)``.
    public var bytes: Data? {
        switch value {
        case .json: op["data"].map { Data($0.padded) }
        case .bytes(let data): data
        case .text(let text): Data(text.utf8)
        case .null: nil
        }
    }

    /// The record is a tombstone, or ``isLeft``.
    public var isNull: Bool { op["null"] != nil }

    /// The record exists, but does not match the filter any more.
    public var isLeft: Bool { op["left"] != nil }

    /// Each is text, or bytes if it is not UTF-8.
    public var headers: [String: Value] {
        ((try? op["headers"]?.fields()) ?? [:]).mapValues { json in
            json.string.map(Value.text) ?? (try? Value(in: Op(json))) ?? .null
        }
    }

    public static func == (a: Message, b: Message) -> Bool { a.op.json.bytes == b.op.json.bytes }
}
