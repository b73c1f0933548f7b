import Foundation

/// Holds a list's rows together with their vector, so the client can resume from it however old it is.
struct StoredList: Sendable {
    /// The rows are indexed by ``Row/key``.
    var rows: [String: Row]
    let next: String?
    let at: Cursor
    let asOf: Date
}

/// A layer is one item of a stored list, and holds the changes since the layers below it. A list of format 1 has only a
/// base layer.
struct Layer {
    static let separator: UInt8 = 0x1e  // This character cannot occur in JSON text.

    let id: String?
    /// This layer builds on the layer with this id.
    let below: String?
    /// This list has only the rows that have changed.
    let list: StoredList
    let gone: [String]

    /// Returns nil if the data belongs to another list. Throws if it is corrupt.
    static func decode(_ data: Data, for query: Query) throws -> Layer? {
        let parts = [UInt8](data).split(separator: separator)
        let head = try Op(JSON(parts.first ?? []))
        guard head["list"]?.bytes.elementsEqual(query.stored.utf8) == true else { return nil }
        guard head["count"]?.integer == Int64(parts.count - 1), let asOf = head["asOf"]?.integer,
            head["format"]?.integer ?? 1 <= OutboxStore.format
        else { throw Malformed("a whole list") }
        let rows = try parts.dropFirst().map { Row(try Message(frame: JSON($0).text)) }
        let list = StoredList(
            rows: Dictionary(rows.map { ($0.key, $0) }) { $1 }, next: head["next"]?.string,
            at: try Cursor(json: head["at"]), asOf: Date(milliseconds: asOf))
        let gone = try head["gone"]?.elements().compactMap(\.string) ?? []
        return Layer(id: head["id"]?.string, below: head["below"]?.string, list: list, gone: gone)
    }

    func encode(for query: Query) -> Data {
        let head = JSON.object([
            ("list", query.stored), ("at", list.at.description), ("next", list.next.map(JSON.quote)),
            ("asOf", "\(list.asOf.milliseconds)"), ("count", "\(list.rows.count)"), ("format", "\(OutboxStore.format)"),
            ("id", id.map(JSON.quote)), ("below", below.map(JSON.quote)),
            ("gone", gone.isEmpty ? nil : "[\(gone.map(JSON.quote).joined(separator: ","))]"),
        ])
        var bytes = Array(head.utf8)
        for row in list.rows.values {
            bytes.append(Self.separator)
            bytes += row.message.op.json.bytes
        }
        return Data(bytes)
    }
}

extension Query {
    /// The list's name in the store is a hash of the query. If two queries collide, each treats the other's data as
    /// missing.
    var name: String {
        let hash = stored.utf8.reduce(Int64(0)) { ($0 * 8191 + Int64($1)) % 1_099_511_627_689 }
        return "list-\(String(hash, radix: 36))"
    }

    var stored: String {
        JSON.object([
            ("subject", JSON.quote(subject.text)), ("filter", filter.map(JSON.quote)),
            ("order", JSON.quote(order.rawValue)), ("limit", limit.map(String.init)),
        ])
    }

    init?(stored: JSON) {
        guard let fields = try? Op(stored), let subject = fields.subject,
            let order = Order(rawValue: fields["order"]?.string ?? "")
        else { return nil }
        self.init(
            subject: subject, filterBytes: Array((fields["filter"]?.string ?? "").utf8), order: order,
            limit: fields["limit"]?.integer.map { Int(clamping: $0) }, conflate: 0)
    }
}
