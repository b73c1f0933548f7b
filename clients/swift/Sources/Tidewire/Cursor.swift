/// The place of a record, the same on every node and for ever.
public struct Position: Hashable, Sendable {
    public let partition: Int64
    public let epoch: Int64
    public let seqno: Int64

    /// Compares two positions of one partition.
    func isAfter(_ other: Position) -> Bool { (epoch, seqno) > (other.epoch, other.seqno) }
}

extension Position {
    init(_ json: JSON?) throws {
        let parts = try json?.elements() ?? []
        let numbers = parts.compactMap(\.integer)
        guard parts.count == 3, numbers.count == 3 else { throw Malformed("a position") }
        self.init(partition: numbers[0], epoch: numbers[1], seqno: numbers[2])
    }
}

/// How far a subscription has got: the protocol's vector.
///
/// Save its ``description`` in one transaction with what you made of a record. It counts only for the same subject
/// and filter.
public struct Cursor: Hashable, LosslessStringConvertible, Sendable {
    private var positions: [Int64: Position] = [:]

    /// Reads a ``description``.
    public init?(_ description: String) { try? self.init(json: JSON(text: description)) }

    init(json: JSON?) throws {
        guard let json else { throw Malformed("a vector") }
        for element in try json.elements() { put(try Position(element)) }
    }

    public var description: String {
        let sorted = positions.values.sorted { $0.partition < $1.partition }
        return "[\(sorted.map { "[\($0.partition),\($0.epoch),\($0.seqno)]" }.joined(separator: ","))]"
    }

    /// Returns whether everything up to a position has arrived.
    func has(_ position: Position) -> Bool {
        !position.isAfter(positions[position.partition] ?? Position(partition: 0, epoch: 0, seqno: 0))
    }

    /// Nothing can precede this vector, which is that of a topic that does not exist yet.
    var isStart: Bool { positions.values.allSatisfy { $0.epoch == 0 && $0.seqno == 0 } }

    func reaches(_ other: Cursor) -> Bool { other.positions.values.allSatisfy(has) }

    mutating func put(_ position: Position) { positions[position.partition] = position }

    /// Applies `live`, `at` or `gap`. Only a gap may move it back.
    mutating func move(by op: Op) throws {
        guard let named = op["at"] else { return }
        for position in try Cursor(json: named).positions.values where op.kind == "gap" || !has(position) {
            put(position)
        }
    }
}
