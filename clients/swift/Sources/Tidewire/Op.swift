import Foundation

/// A JSON object of the protocol.
struct Op: Sendable {
    let json: JSON
    private let fields: [String: JSON]

    init(_ json: JSON) throws {
        self.json = json
        fields = try json.fields()
    }

    subscript(name: String) -> JSON? { fields[name] }

    var kind: String? { fields["op"]?.string }
    var subject: Subject? { fields["subject"]?.string.map(Subject.init) }

    func flag(_ name: String) -> Bool? { fields[name].flatMap { Bool($0.text) } }

    /// Returns a field of milliseconds in seconds.
    func interval(_ name: String) -> TimeInterval? { fields[name]?.integer.map { TimeInterval($0) / 1000 } }

    /// How long the node asks to wait, at most ten minutes; nil if trying again does not help.
    var retryAfter: TimeInterval? {
        if let milliseconds = fields["retry_ms"]?.integer { return min(TimeInterval(milliseconds) / 1000, 600) }
        return ["unavailable", "rate_limited"].contains(fields["code"]?.string) ? 1 : nil
    }

    /// What an `error` says.
    var error: TidewireError {
        TidewireError(.init(rawValue: fields["code"]?.string ?? "bad_request"), fields["message"]?.string ?? "")
    }
}
