import Foundation

/// Holds rows from another cached list, which a list shows until it is live. They have no vector, and are not saved.
struct Fallback: Sendable {
    let records: [Message]
    let hasMore: Bool
    let asOf: Date

    /// Returns nil if rows could be missing from the result. The source list must have the query's filter and cover its
    /// subject.
    init?(from list: StoredList, in order: Order, to query: Query) {
        let rows = list.rows.values.filter { query.subject.covers($0.message.id.subject) }
        hasMore = list.next != nil && query.subject.isPattern
        if list.next != nil && rows.isEmpty || hasMore && order != query.order { return nil }
        records = rows.sorted(by: query.order.precedes).map(\.message)
        asOf = list.asOf
    }
}
