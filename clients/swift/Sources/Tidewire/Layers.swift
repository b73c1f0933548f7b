import Foundation

/// Stores one list as a stack of layers, like a log-structured merge tree. Layers of similar size are merged, so a list
/// of n rows has at most log2(n) + 1 layers, and a change is written about that many times.
struct Layers {
    private static let maxCount = 64

    private let query: Query
    private var layers: [(id: String, keys: Set<String>)] = []

    init(_ query: Query) { self.query = query }

    /// The next layer builds on the items with these names.
    var names: [String] { layers.indices.map(name) }

    /// Returns the name of the list to which an item belongs, if any.
    static func list(of item: String) -> String? {
        item.hasPrefix("list-") ? "list-" + item.dropFirst(5).prefix { $0 != "-" } : nil
    }

    /// Reads layers until one is missing, corrupt or left over from another stack. The result is then still consistent,
    /// only older.
    static func load(_ query: Query, from store: any Store) throws -> (StoredList, Layers)? {
        var stack = Layers(query)
        var rows: [String: Row] = [:]
        var top: StoredList?
        for level in 0..<maxCount {
            guard let data = try retryOnce({ try store.read(stack.name(level)) }),
                let layer = try? Layer.decode(data, for: query), layer.below == stack.layers.last?.id
            else { break }
            rows.merge(layer.list.rows) { $1 }
            for key in layer.gone { rows[key] = nil }
            top = layer.list
            guard let id = layer.id else { break }  // A layer of format 1 has no id that another layer could name.
            stack.layers.append((id, Set(layer.list.rows.keys).union(layer.gone)))
        }
        top?.rows = rows
        return top.map { ($0, stack) }
    }

    /// Adds a layer, and returns the one item that must be written for it.
    mutating func push(_ list: StoredList, changed: Set<String>) -> (name: String, data: Data) {
        var keys = changed
        while let top = layers.last, Self.magnitude(top.keys) <= Self.magnitude(keys) {
            keys.formUnion(layers.removeLast().keys)
        }
        var part = list
        if layers.isEmpty {
            keys = Set(list.rows.keys)
        } else {
            part.rows = [:]
            for key in keys { part.rows[key] = list.rows[key] }
        }
        let id = randomID()
        let layer = Layer(id: id, below: layers.last?.id, list: part, gone: keys.filter { list.rows[$0] == nil })
        layers.append((id, keys))
        return (name(layers.count - 1), layer.encode(for: query))
    }

    private static func magnitude(_ keys: Set<String>) -> Int { Int.bitWidth - max(keys.count, 1).leadingZeroBitCount }

    private func name(_ level: Int) -> String { level == 0 ? query.name : "\(query.name)-\(level)" }
}
