import Foundation

/// Gives the items of one key their own names in the app's store, by adding a tag. A list's name still begins with
/// `list-`, because a store may evict those. The part without a key has the names of the releases up to 0.11.0.
struct StorePart: Store {
    static let needsKey = "a store needs a storeKey when users log in: pass the user's id"

    let store: any Store
    let key: String?
    let tag: String

    init(_ store: any Store, key: String?) {
        // The tag has the 64-bit FNV-1a hash of the key, because a key can be too long for a file's name.
        let hash = key?.utf8.reduce(0xcbf2_9ce4_8422_2325 as UInt64) { ($0 ^ UInt64($1)) &* 0x100_0000_01b3 }
        (self.store, self.key, tag) = (store, key, hash.map { String(format: "u%016llx", $0) } ?? "")
    }

    /// Returns the tag of the part to which a name in the app's store belongs.
    static func tag(of name: String) -> String {
        let start = name.utf8.dropFirst(name.hasPrefix("list-") ? 5 : 0).prefix(17)
        let isTag = start.count == 17 && start.first == UInt8(ascii: "u")
        return isTag && start.dropFirst().allSatisfy("0123456789abcdef".utf8.contains) ? String(start) ?? "" : ""
    }

    func tagged(_ name: String) -> String { name.hasPrefix("list-") ? "list-\(tag)\(name.dropFirst(5))" : tag + name }

    func names() throws -> [String] {
        try store.names().filter { Self.tag(of: $0) == tag }.map { $0.replacingOccurrences(of: tag, with: "") }
    }

    func read(_ name: String) throws -> Data? { try store.read(tagged(name)) }

    func write(_ data: Data, to name: String) throws { try store.write(data, to: tagged(name)) }

    func delete(_ name: String) throws { try store.delete(tagged(name)) }
}
