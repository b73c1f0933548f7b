import Foundation

/// The text of a JSON value, parsed only as far as it is asked for.
///
/// Foundation would refuse a whole frame for a record that is nested too deeply, and round its numbers. Here a
/// record's value stays as it came, until the app decodes it.
struct JSON: Sendable {
    let bytes: ArraySlice<UInt8>
    /// These bytes include the white space around the value, which is part of a record.
    let padded: ArraySlice<UInt8>

    init(_ padded: ArraySlice<UInt8>) {
        self.padded = padded
        var bytes = padded.drop { $0 <= 0x20 }
        while let last = bytes.last, last <= 0x20 { bytes.removeLast() }
        self.bytes = bytes
    }

    init(text: String) { self.init(ArraySlice(text.utf8)) }

    var text: String { String(decoding: bytes, as: UTF8.self) }
    var integer: Int64? { Int64(text).flatMap { (0..<1 << 62).contains($0) ? $0 : nil } }

    var string: String? {
        guard bytes.count >= 2, bytes.first == .quote, bytes.last == .quote else { return nil }
        if bytes.contains(.backslash) { return try? JSONDecoder().decode(String.self, from: Data(bytes)) }
        return String(decoding: bytes.dropFirst().dropLast(), as: UTF8.self)
    }

    func elements() throws -> [JSON] { try parts(between: "[", and: "]") }

    func fields() throws -> [String: JSON] {
        var parts = try parts(between: "{", and: "}")[...]
        var fields: [String: JSON] = [:]
        while let first = parts.popFirst() {
            guard let name = first.string, let value = parts.popFirst() else { throw Malformed("an object") }
            fields[name] = value
        }
        return fields
    }

    /// Splits at the commas and colons of the outermost level.
    private func parts(between open: Unicode.Scalar, and close: Unicode.Scalar) throws -> [JSON] {
        guard bytes.first == UInt8(ascii: open), bytes.last == UInt8(ascii: close) else { throw Malformed("JSON") }
        let end = bytes.endIndex - 1
        var parts: [JSON] = []
        var (from, at, depth, isQuoted) = (bytes.startIndex + 1, bytes.startIndex + 1, 0, false)
        while at < end {
            switch bytes[at] {
            case .backslash: at += 1
            case .quote: isQuoted.toggle()
            case _ where isQuoted: break
            case UInt8(ascii: "{"), UInt8(ascii: "["): depth += 1
            case UInt8(ascii: "}"), UInt8(ascii: "]"): depth -= 1
            case UInt8(ascii: ",") where depth == 0, UInt8(ascii: ":") where depth == 0:
                parts.append(JSON(bytes[from..<at]))
                from = at + 1
            default: break
            }
            at += 1
        }
        guard depth == 0, !isQuoted else { throw Malformed("JSON") }
        let last = JSON(bytes[from..<end])
        return parts.isEmpty && last.bytes.isEmpty ? [] : parts + [last]
    }

    /// Returns the text of a string.
    static func quote(_ string: String) -> String {
        var bytes: [UInt8] = [.quote]
        for byte in string.utf8 {
            if byte == .quote || byte == .backslash { bytes.append(.backslash) }
            if byte < 0x20 { bytes += #"\u00\#(byte.hex)"#.utf8 } else { bytes.append(byte) }
        }
        return String(decoding: bytes + [.quote], as: UTF8.self)
    }

    /// Returns the text of an object from those of its values. It leaves out nil.
    static func object(_ fields: Fields) -> String {
        "{\(fields.compactMap { name, text in text.map { "\(quote(name)):\($0)" } }.joined(separator: ","))}"
    }

    typealias Fields = [(name: String, text: String?)]
}

/// A node or a store has sent something else than it should.
struct Malformed: Error, CustomStringConvertible {
    let description: String

    init(_ expected: String) { description = "expected \(expected)" }
}

extension UInt8 {
    fileprivate static var quote: UInt8 { 0x22 }
    fileprivate static var backslash: UInt8 { 0x5c }

    var hex: String { (self < 16 ? "0" : "") + String(self, radix: 16) }
}
