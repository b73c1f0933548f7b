import Foundation

/// The small entry beside a stored list, which says how it has been used.
struct ListUsage {
    static let suffix = "-use"
    static let day: Int64 = 86_400_000

    let query: Query
    /// The time of the last use, in unix milliseconds.
    var used: Int64 = 0
    /// How many starts of the app had used the list before the one that used it last.
    var earlierLaunches: Int64 = 0
    /// Its rows were shown, and the app is not known to have survived that.
    var isUnconfirmed = false

    init(_ query: Query) { self.query = query }

    /// Reads a card, or the head of a list.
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
            ("list", query.stored), ("used", "\(used)"), ("starts", "\(earlierLaunches)"), ("marked", "\(isUnconfirmed)"),
        ]
        return Data(JSON.object(fields).utf8)
    }

    /// Lists of the lowest value go first, so passing searches do not push out what the app opens every day.
    func evictionScore(isOpen: Bool) -> Int64 {
        var days = min(earlierLaunches, 7)
        if query.filter == nil { days += 1 }
        if isOpen { days += 1 }
        return used + days * Self.day
    }
}
