import Foundation

/// An answer to `GET /state`: a page, or a whole state.
struct Page: Sendable {
    let records: [Message]
    let next: String?
    let at: Cursor

    /// The node asks for patience.
    struct Busy: Error {
        let retryAfter: TimeInterval
    }

    /// Throws a ``TidewireError`` or ``Busy``.
    @Engine
    static func load(_ query: Query, limit: Int?, after: String?, on link: Link) async throws -> Page {
        let parameters = [
            ("filter", query.filter), ("after", after), ("limit", limit.map(String.init)),
            ("order", limit == nil ? nil : query.order.rawValue),
        ]
        let (records, answer) = try await get("state", query.subject, parameters, on: link)
        guard let at = answer.header("Tidewire-Vector").flatMap(Cursor.init) else {
            throw TidewireError(.unavailable, "a page of \(query.subject.text) has no vector: does a proxy drop it?")
        }
        return Page(records: records, next: answer.header("Tidewire-Next"), at: at)
    }

    /// Sends a GET request whose answer is an array of records. Throws a ``TidewireError`` or ``Busy``.
    @Engine
    static func get(
        _ path: String, _ subject: Subject, _ parameters: [(String, String?)], on link: Link
    ) async throws -> ([Message], HTTPAnswer) {
        // URLComponents would leave a `+` as it is, which the node takes for a space.
        let escaped = ([("subject", subject.text)] + parameters).compactMap { name, value in
            value.map { "\(name)=\($0.utf8.map(escape).joined())" }
        }
        let refusal: Op
        do {
            let answer = try await link.get(path, query: escaped.joined(separator: "&"))
            if answer.status == 200 { return (try await parse(answer), answer) }
            guard let op = try? Op(JSON(ArraySlice(answer.body))), op.kind == "error" else {
                throw Malformed("records, not the status \(answer.status): does a proxy pass on /\(path)?")
            }
            refusal = op
        } catch {
            throw TidewireError(.unavailable, "cannot load a page of \(subject.text): \(error)")
        }
        throw refusal.retryAfter.map { Busy(retryAfter: $0) } ?? refusal.error
    }

    private static func escape(_ byte: UInt8) -> String {
        let character = Character(Unicode.Scalar(byte))
        return character.isASCII && (character.isLetter || character.isNumber) ? String(character) : "%\(byte.hex)"
    }

    /// It is async so that a long list does not hold up the engine.
    private static func parse(_ answer: HTTPAnswer) async throws -> [Message] {
        // Each record gets its own bytes, or the last one would keep the whole answer in memory.
        try JSON(ArraySlice(answer.body)).elements().map { try Message(frame: $0.text) }
    }
}
