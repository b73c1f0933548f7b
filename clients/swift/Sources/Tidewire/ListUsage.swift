import Foundation

/// Records how the app uses a stored list, in a small item of its own.
struct ListUsage {
    static let suffix = "-use"
    static let day: Int64 = 86_400_000

    let query: Query
    /// This is the time of the last use, in unix milliseconds.
    var used: Int64 = 0
    /// This many launches of the app used the list before the launch that used it last.
    var earlierLaunches: Int64 = 0
    /// The rows were loaded for display, and the app is not known to have survived that.
    var isUnconfirmed = false

    init(_ query: Query) { self.query = query }

    /// Parses a stored usage. It also accepts an item with a list's rows (a ``Layer``), and then reads its header.
    init?(stored: Data) {
        guard let head = try? Op(JSON(ArraySlice(stored.prefix { $0 != Layer.separator }))),
            let query = head["list"].flatMap(Query.init(stored:))
        else { return nil }
        self.query = query
        used = (head["used"] ?? head["asOf"])?.integer ?? 0
        earlierLaunches = head["starts"]?.integer ?? 0
        isUnconfirmed = head.flag("marked") == true
    }

    var stored: Data {
        let fields: JSON.Fields = [
            ("list", query.stored), ("used", "\(used)"), ("starts", "\(earlierLaunches)"),
            ("marked", "\(isUnconfirmed)"),
        ]
        return Data(JSON.object(fields).utf8)
    }

    /// Returns the time of the last use plus a bonus of some days. The lowest score is evicted first, so one-off
    /// searches do not displace the lists that the app opens at each launch.
    func evictionScore(isOpen: Bool) -> Int64 {
        var days = min(earlierLaunches, 7)
        if query.filter == nil { days += 1 }
        if isOpen { days += 1 }
        return used + days * Self.day
    }
}
