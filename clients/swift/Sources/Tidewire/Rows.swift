/// The newest record of a key in a partition.
struct Row: Sendable {
    struct Place: Hashable {
        let partition: Int64
        let key: String
    }

    let message: Message
    let key: String
    /// The record's timestamp, or what stands in for an unknown one.
    let time: Int64

    init(_ message: Message, time: Int64? = nil) {
        self.message = message
        self.time = time ?? message.milliseconds
        key = message.id.subject.sortKey
    }

    var place: Place { Place(partition: message.position.partition, key: key) }

    /// Compares by time, as far as that tells them apart.
    func isOlder(than other: Row) -> Bool { rank < other.rank }

    /// Returns whether this row is a later change than another one of its key, or of its own key.
    func replaces(_ other: Row) -> Bool {
        guard place.partition == other.place.partition else { return other.isOlder(than: self) }
        return message.position.isAfter(other.message.position)
    }

    private var rank: (Int64, Int, Int64, Int64, Int64) {
        let deletion = message.isNull && !message.isLeft ? 1 : 0
        return (time, deletion, message.position.partition, message.position.epoch, message.position.seqno)
    }
}

/// The state of a subject. No clock, no network.
///
/// 1. Records that come before `live` wait for it, so nobody sees half a state.
/// 2. In one partition the later position wins. Only between partitions does the time count.
/// 3. With pages it has only the keys up to ``next``: a later one would leave a hole, and its page will bring it.
/// 4. Where rows move, a null and all after it wait for `at`, and of two rows with one own key only the later stays.
struct Rows {
    /// Each edit moves half of the rows in memory, so for more than these one sort is cheaper.
    private static let maxEdits = 1000

    private let order: Order
    private var coming: [Row.Place: Row] = [:]
    private var byOwnKey: [ArraySlice<UInt8>: Row] = [:]  // empty unless rows move
    private var keyAt = 0  // how many segments precede a row's own key; 0: rows do not move
    private var latest: Int64 = 0
    private var latestAtSubbed: Int64 = 0
    private var firstNext: String?  // of the first page, until `live`
    private var sorted: Sorted?  // nil: it must be made anew
    private var edits = 0  // of `sorted`, since its records were last asked for
    private var unsaved: Set<String>? = []
    private var isSettled = true  // no records wait for `live`

    /// By ``Row/key``.
    private(set) var all: [String: Row] = [:]
    /// Where the next page starts. Nil: all keys are loaded.
    private(set) var next: String?

    /// What ``next`` will be when the records that wait have been applied.
    var comingNext: String? { isWhole ? firstNext : next }
    /// The records that wait are the whole state, not only what has changed.
    private(set) var isWhole = false
    /// While a page is loaded: the changes since it was asked for.
    var during: [Row.Place: Row]?

    init(_ order: Order) { self.order = order }

    var count: Int { all.count }

    /// Records wait, so the subscription's vector is ahead of the rows.
    var isBehind: Bool { !coming.isEmpty }

    /// The records have changed since the last call of ``records()``.
    var haveChanged: Bool { sorted == nil || edits > 0 }

    mutating func records() -> [Message] {
        let current = sorted ?? Sorted(all.values, by: order)
        sorted = current
        edits = 0
        return current.records
    }

    /// Returns the keys that have changed or gone since the last call; nil if all rows were replaced.
    mutating func takeUnsaved() -> Set<String>? {
        defer { unsaved = [] }
        return unsaved
    }

    /// Handles `subbed`.
    mutating func begin(isRecovered: Bool, next: String?, keyAt: Int = 0) {
        if keyAt != self.keyAt {
            (self.keyAt, byOwnKey) = (keyAt, [:])
            for row in all.values where keyAt > 0 { byOwnKey[ownKey(of: row)] = row }
        }
        (isSettled, latestAtSubbed) = (false, latest)
        if !isRecovered { (isWhole, firstNext, coming) = (true, next, [:]) }
    }

    /// Handles `msg`.
    mutating func receive(_ message: Message) {
        guard message.id.subject.hasKey else { return }
        // A deletion at an unknown time has 0. It is later than all that came before this `subbed`.
        let row = Row(message, time: message.milliseconds != 0 ? nil : isSettled ? latest : latestAtSubbed)
        latest = max(latest, row.time)
        let waits = !isSettled || isBehind || keyAt > 0 && message.isNull
        if waits { coming[row.place] = row } else { apply(row) }
    }

    /// Handles `live`, and each `at` after it.
    mutating func settle() {
        if isWhole {
            all = [:]
            byOwnKey = [:]
            sorted = nil
            unsaved = nil
            next = firstNext
        }
        for row in coming.values.sorted(by: { $0.isOlder(than: $1) }) { apply(row) }
        (coming, isWhole, isSettled) = ([:], false, true)
    }

    /// Adds a page. It may be older or newer than the changes that have come meanwhile.
    mutating func add(page: [Row], next: String?) {
        let changes = (during ?? [:]).values.sorted { $0.isOlder(than: $1) }
        (during, self.next) = (nil, next)
        for row in page + changes {
            latest = max(latest, row.time)
            apply(row)
        }
    }

    private mutating func apply(_ row: Row) {
        during?[row.place] = row
        guard !isBeyond(row), all[row.key].map(row.replaces) ?? !row.message.isNull else { return }
        if keyAt > 0, !row.message.isNull, let other = byOwnKey[ownKey(of: row)], other.key != row.key {
            guard row.replaces(other) else { return }
            put(nil, in: other)
        }
        put(row.message.isNull ? nil : row, in: row)
    }

    /// Replaces what the list has under the key of `row`.
    private mutating func put(_ new: Row?, in row: Row) {
        if keyAt > 0 { byOwnKey[ownKey(of: row)] = new }
        edits += 1
        if edits > Self.maxEdits { sorted = nil }
        sorted?.replace(all[row.key], by: new)
        all[row.key] = new
        unsaved?.insert(row.key)
    }

    private func ownKey(of row: Row) -> ArraySlice<UInt8> { row.message.id.subject.ownKey(after: keyAt) }

    private func isBeyond(_ row: Row) -> Bool {
        guard let next else { return false }
        return order == .key && row.key > next || order == .keyDescending && row.key < next
    }
}
