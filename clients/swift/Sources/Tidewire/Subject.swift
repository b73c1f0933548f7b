/// A subject or a pattern. It compares bytes: for a `String`, `é` and `e` with a combining accent are the same key.
struct Subject: Hashable, Sendable {
    private let bytes: [UInt8]
    private static let slash = UInt8(ascii: "/")

    init(_ text: String) { bytes = Array(text.utf8) }

    /// The outbox hashes the subject of each waiting publish at each answer, and an array would hash byte by byte.
    func hash(into hasher: inout Hasher) { bytes.withUnsafeBytes { hasher.combine(bytes: $0) } }

    var text: String { String(decoding: bytes, as: UTF8.self) }
    var isPattern: Bool { bytes.suffix(2).elementsEqual("/*".utf8) }
    var hasKey: Bool { bytes.dropFirst().contains(Self.slash) }

    /// Returns whether a subscription to this gets all records of another subject.
    func covers(_ other: Subject) -> Bool {
        guard isPattern else { return self == other }
        return other.bytes.starts(with: bytes.dropLast()) || !other.hasKey && other.bytes[...] == bytes.dropLast(2)
    }

    /// Returns whether a record can belong to both.
    func overlaps(_ other: Subject) -> Bool { covers(other) || other.covers(self) }

    /// Returns what follows the topic and so many segments of the key.
    func ownKey(after segments: Int) -> ArraySlice<UInt8> {
        bytes.split(separator: Self.slash, maxSplits: 2 + segments, omittingEmptySubsequences: false).last ?? []
    }

    /// The key in the form of a page's `next`, which sorts as the key's bytes do.
    var sortKey: String {
        var rest = bytes.dropFirst().drop { $0 != Self.slash }.dropFirst()
        var hex = "k"
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "%") {
                hex += String(decoding: rest.prefix(2), as: UTF8.self).lowercased()
                rest = rest.dropFirst(2)
            } else {
                hex += byte.hex
            }
        }
        return hex
    }
}
