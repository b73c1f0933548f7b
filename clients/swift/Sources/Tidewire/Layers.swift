import Foundation

/// The layers of a stored list. They merge as the digits of a binary counter carry, so a list of n rows has at most
/// log2(n) + 1 of them, and a change is written about that often.
struct Layers {
    private static let maxLayers = 64

    private let query: Query
    private var layers: [(id: String, keys: Set<String>)] = []

    init(_ query: Query) { self.query = query }

    /// The entries that the next layer builds on.
    var names: [String] { layers.indices.map(name) }

    /// Returns the name of the list that an entry belongs to, if any.
    static func list(of item: String) -> String? {
        item.hasPrefix("list-") ? "list-" + item.dropFirst(5).prefix { $0 != "-" } : nil
    }

    /// Reads layers up to the first that is missing, broken or left from another stack. The result is only older then.
    static func load(_ query: Query, from store: any Store) throws -> (StoredList, Layers)? {
        var stack = Layers(query)
        var rows: [String: Row] = [:]
        var top: StoredList?
        for level in 0..<maxLayers {
            guard let data = try retryOnce({ try store.read(stack.name(level)) }),
                let layer = try? Layer.decode(data, for: query), layer.below == stack.layers.last?.id
            else { break }
            rows.merge(layer.list.rows) { $1 }
            for key in layer.gone { rows[key] = nil }
            top = layer.list
            guard let id = layer.id else { break }  // nothing can build on format 1
            stack.layers.append((id, Set(layer.list.rows.keys).union(layer.gone)))
        }
        top?.rows = rows
        return top.map { ($0, stack) }
    }

    /// Adds a layer, and returns the one entry that must be written for it.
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
