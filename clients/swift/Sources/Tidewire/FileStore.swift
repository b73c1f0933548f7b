import Foundation

/// A store in a directory of its own, which it keeps out of backups. Delete the directory when the user logs out.
public struct FileStore: Store {
    public let folder: URL
    /// What the lists may take together. Those that were used longest ago are dropped first.
    public let maxBytes: Int

    public init(_ folder: URL, maxBytes: Int = 50 << 20) {
        self.folder = folder
        self.maxBytes = maxBytes
    }

    private var files: FileManager { .default }

    private func path(_ name: String) -> String { folder.appendingPathComponent(name).path }

    public func names() throws -> [String] {
        guard files.fileExists(atPath: folder.path) else { return [] }
        return try files.contentsOfDirectory(atPath: folder.path).filter { !$0.contains(".") }
    }

    public func read(_ name: String) throws -> Data? {
        guard files.fileExists(atPath: path(name)) else { return nil }
        try? files.setAttributes([.modificationDate: Date()], ofItemAtPath: path(name))
        return try Data(contentsOf: folder.appendingPathComponent(name))
    }

    public func write(_ data: Data, to name: String) throws {
        try files.createDirectory(at: folder, withIntermediateDirectories: true)
        #if canImport(Darwin)
            var (folder, values) = (folder, URLResourceValues())
            values.isExcludedFromBackup = true  // a restored outbox would be sent again
            try folder.setResourceValues(values)
        #endif
        // One name for all, so that killed processes leave one such file at most.
        let draft = folder.appendingPathComponent("data.new")
        try data.write(to: draft)
        let file = try FileHandle(forWritingTo: draft)
        defer { try? file.close() }
        try file.synchronize()
        guard rename(draft.path, path(name)) == 0 else { throw POSIXError(POSIXErrorCode(rawValue: errno) ?? .EIO) }
        if name.hasPrefix("list-") { try trim() }
    }

    public func delete(_ name: String) throws {
        if files.fileExists(atPath: path(name)) { try files.removeItem(atPath: path(name)) }
    }

    private func trim() throws {
        let lists = try names().filter { $0.hasPrefix("list-") }.map { name in
            let facts = try files.attributesOfItem(atPath: path(name))
            let size = (facts[.size] as? NSNumber)?.intValue ?? 0
            return (name: name, size: size, used: facts[.modificationDate] as? Date ?? .distantPast)
        }
        var room = maxBytes
        for list in lists.sorted(by: { $0.used > $1.used }) {
            if list.size > room { try delete(list.name) } else { room -= list.size }
        }
    }
}
