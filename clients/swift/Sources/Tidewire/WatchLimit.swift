import Foundation

/// Says how many replies may be watched at a time. A node does not tell the user's quota of subscriptions, which the
/// app and other devices use too. So the number halves at a refusal, and doubles again while there is none.
struct WatchLimit {
    private static let most = 64
    private static let doublesAfter: TimeInterval = 30
    private static let burst: TimeInterval = 1  // Refusals within this time were on their way when it was halved.

    private var reduced = WatchLimit.most
    private var refusedAt: TimeInterval = 0
    private var burstUntil: TimeInterval = 0

    var size: Int {
        let doublings = Int((uptime() - refusedAt) / Self.doublesAfter)
        return min(Self.most, reduced << min(6, doublings))
    }

    /// Notes a refusal while requests use so many subscriptions. Returns true if they have none to give up.
    mutating func reduce(used: Int) -> Bool {
        guard used > 0, uptime() >= burstUntil else { return false }
        reduced = max(1, used / 2)
        refusedAt = uptime()
        if used > 1 { burstUntil = refusedAt + Self.burst }
        return used == 1
    }
}
