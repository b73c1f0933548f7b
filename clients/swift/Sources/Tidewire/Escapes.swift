import Foundation

extension Tidewire {
    /// Returns the subject of a topic's records with this key, or of those without a key. The key may be any text.
    ///
    /// `subject("rates", key: "50%")` is `/rates/50%25`. Throws if the topic is empty or has a slash.
    public static func subject(_ topic: String, key: String? = nil) throws(TidewireError) -> String {
        if let key { return try subject(topic, key: Data(key.utf8)) }
        guard !topic.isEmpty, !topic.utf8.contains(UInt8(ascii: "/")) else {
            throw TidewireError(.badRequest, "the topic is \(JSON.quote(topic)): pass its name alone, such as orders")
        }
        return "/\(topic)"
    }

    /// Returns the subject of a topic's records whose key has these bytes.
    public static func subject(_ topic: String, key: Data) throws(TidewireError) -> String {
        try subject(topic) + "/" + escape(key: key)
    }

    /// Returns the topic and the key of a subject. The key is nil for records without one.
    public static func parse(subject: String) -> (topic: String, key: Data?) {
        let topic = subject.utf8.dropFirst().prefix { $0 != UInt8(ascii: "/") }
        var rest = ArraySlice(subject.utf8).dropFirst(topic.count + 1)
        var key: Data? = rest.popFirst() == nil ? nil : Data()
        while let byte = rest.popFirst() {
            let digits = rest.prefix(2).compactMap { Character(Unicode.Scalar($0)).hexDigitValue }
            if byte == UInt8(ascii: "%") && digits.count == 2 {
                key?.append(UInt8(16 * digits[0] + digits[1]))
                rest = rest.dropFirst(2)
            } else {
                key?.append(byte)
            }
        }
        return (String(decoding: topic, as: UTF8.self), key)
    }

    static func escape(key: Data) -> String {
        let segments = [UInt8](key).split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
        return segments.map(escape(segment:)).joined(separator: "/")
    }

    private static func escape(segment: ArraySlice<UInt8>) -> String {
        guard segment != [UInt8(ascii: "*")] else { return "%2A" }
        var rest = segment
        var text = ""
        while let byte = rest.first, let scalar = String(decoding: rest.prefix(4), as: UTF8.self).unicodeScalars.first {
            // Bytes that are not UTF-8 are decoded as a character that has other bytes.
            if rest.starts(with: scalar.utf8) && scalar != "%" && scalar.properties.generalCategory != .control {
                text.unicodeScalars.append(scalar)
                rest = rest.dropFirst(scalar.utf8.count)
            } else {
                text += "%" + byte.hex.uppercased()
                rest = rest.dropFirst()
            }
        }
        return text
    }
}
