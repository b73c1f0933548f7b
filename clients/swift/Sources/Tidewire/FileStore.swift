import Foundation

/// Keeps each item as a file in a directory of its own, which it excludes from backups.
public struct FileStore: Store {
    /// The lists would take more than ``maxBytes``.
    struct Full: Error {
        /// Evicting other lists would make enough space.
        let canFit: Bool
    }

    public let folder: URL
    /// This limits the size of each key's cached lists. Beyond it, lists that are rarely used are evicted first.
    public let maxBytes: Int

    public init(_ folder: URL, maxBytes: Int = 50 << 20) {
        self.folder = folder
        self.maxBytes = maxBytes
    }

    private var files: FileManager { .default }

    private func path(_ name: String) -> String { folder.appendingPathComponent(name).path }

    /// All writes for one key use the same temporary file, so killed processes leave at most one behind. Another key
    /// has another one, because its client may write at the same time.
    private static func draft(for name: String) -> String { StorePart.tag(of: name) + "data.new" }

    /// Returns the names of the items that have the same key as this one.
    private func names(beside name: String) throws -> [String] {
        let tag = StorePart.tag(of: name)
        return try names().filter { StorePart.tag(of: $0) == tag }
    }

    public func names() throws -> [String] {
        guard files.fileExists(atPath: folder.path) else { return [] }
        return try files.contentsOfDirectory(atPath: folder.path).filter { !$0.contains(".") }
    }

    public func read(_ name: String) throws -> Data? {
        guard files.fileExists(atPath: path(name)) else { return nil }
        if Layers.list(of: name) == name {
            try? files.setAttributes([.modificationDate: Date()], ofItemAtPath: path(name))
        }
        return try Data(contentsOf: folder.appendingPathComponent(name))
    }

    public func write(_ data: Data, to name: String) throws {
        try replace(name, by: data)
        if Layers.list(of: name) != nil { try trim(beside: name) }
    }

    /// Throws ``Full`` instead of evicting lists, so that the client can choose: only the client knows which lists are
    /// open.
    func writeIfFits(_ data: Data, to name: String) throws {
        try checkFits(for: data.count, at: name)
        try replace(name, by: data)
    }

    private func replace(_ name: String, by data: Data) throws {
        try files.createDirectory(at: folder, withIntermediateDirectories: true)
        #if canImport(Darwin)
            var (folder, values) = (folder, URLResourceValues())
            values.isExcludedFromBackup = true  // An outbox that is restored from a backup would be sent again.
            try folder.setResourceValues(values)
        #endif
        let draft = folder.appendingPathComponent(Self.draft(for: name))
        defer { try? delete(Self.draft(for: name)) }  // After a failure the temporary file could fill the disk.
        try data.write(to: draft)
        let file = try FileHandle(forWritingTo: draft)
        defer { try? file.close() }
        try file.synchronize()
        guard rename(draft.path, path(name)) == 0 else { throw POSIXError(POSIXErrorCode(rawValue: errno) ?? .EIO) }
    }

    public func delete(_ name: String) throws {
        // A logout must leave no data behind.
        if name == StorePart.tag(of: name) + OutboxStore.metaName { try delete(Self.draft(for: name)) }
        if files.fileExists(atPath: path(name)) { try files.removeItem(atPath: path(name)) }
    }

    private func size(of name: String) throws -> Int {
        (try files.attributesOfItem(atPath: path(name))[.size] as? NSNumber)?.intValue ?? 0
    }

    /// Keeps the lists with the highest eviction scores that fit, and deletes all items of the others.
    private func trim(beside name: String) throws {
        let groups = Dictionary(grouping: try names(beside: name), by: Layers.list(of:)).filter { $0.key != nil }.values
        let lists = try groups.map { (items: $0.sorted(), size: try $0.map(size(of:)).reduce(0, +)) }
        guard lists.map(\.size).reduce(0, +) > maxBytes else { return }
        let scored = try lists.map { (list: $0, score: try evictionScore(of: $0.items)) }
        var room = maxBytes
        for (list, _) in scored.sorted(by: { $0.score > $1.score }) {
            if list.size <= room {
                room -= list.size
            } else {
                for item in list.items { try delete(item) }
            }
        }
    }

    /// A list that is new, or that the app has encrypted, has no readable usage item. It is scored by the time of its
    /// files, like a list without a filter.
    private func evictionScore(of items: [String]) throws -> Int64 {
        let usage = try items.first { $0.hasSuffix(ListUsage.suffix) }.flatMap(read).flatMap(ListUsage.init(stored:))
        if let usage { return usage.evictionScore(isOpen: false) }
        let times = try items.compactMap { try files.attributesOfItem(atPath: path($0))[.modificationDate] as? Date }
        return (times.max()?.milliseconds ?? 0) + ListUsage.day
    }

    private func checkFits(for bytes: Int, at name: String) throws {
        guard let list = Layers.list(of: name), !name.hasSuffix(ListUsage.suffix) else { return }
        var own = bytes
        var others = 0
        for item in try names(beside: name) where item != name {
            // A new base layer replaces all layers of its list, so those do not count.
            guard let owner = Layers.list(of: item), owner != name else { continue }
            let size = try size(of: item)
            if owner == list { own += size } else { others += size }
        }
        if own + others > maxBytes { throw Full(canFit: own <= maxBytes) }
    }
}
