import Foundation

/// Tells from the heartbeats of one connection whether its frames are late.
///
/// The node cannot say that itself, because its `stale` would wait in the same backlog, or be lost in the same silent
/// network.
@Engine
final class Lateness {
    private static let maxDrift = 0.001  // The clocks of a node and a device may run this much apart.
    private static let maxTimeout: TimeInterval = 600
    private static let quietGrace: TimeInterval = 1
    private static let checkEvery: TimeInterval = 1  // A sleep is noticed this soon after its end.

    /// While the connection is late, this is when the node sent the last heartbeat that has arrived.
    private(set) var since: Date?

    private let changed: () -> Void
    private let clock: () -> Date
    private let began = uptime()
    private var lastElapsed: TimeInterval = 0
    private var baseline: TimeInterval = 0  // This is the offset between the clocks for a heartbeat without a delay.
    private var deadline: (uptime: TimeInterval, sentAt: Date, timeout: TimeInterval)?  // A quiet connection has none.
    private var alarm: Alarm?

    /// It must be made when the connection's first frame arrives.
    init(clock: @escaping () -> Date = { Date() }, changed: @escaping () -> Void) {
        self.clock = clock
        self.changed = changed
    }

    func heartbeat(_ op: Op) {
        guard let elapsed = op.interval("elapsed_ms"), let asked = op.interval("timeout_ms"), asked > 0 else {
            return quiet()
        }
        let timeout = min(asked, Self.maxTimeout)
        let offset = uptime() - began - elapsed
        baseline = min(offset, baseline + max(0, elapsed - lastElapsed) * Self.maxDrift)
        lastElapsed = elapsed
        let delay = offset - baseline
        let sentAt = Date(ago: delay)
        let limit = since == nil ? timeout : timeout / 2
        deadline = (uptime() + timeout - delay, sentAt, timeout)
        update(delay > limit ? sentAt : nil)
        watch()
    }

    /// Makes the connection late if its deadline has passed.
    ///
    /// After a freeze, other work may run before the alarm. The time of day counts too, because the monotonic clock
    /// stands still while the device sleeps.
    func check() {
        guard let due = deadline else { return }
        if uptime() >= due.uptime || clock() >= due.sentAt + due.timeout { update(due.sentAt) }
    }

    func stop() { alarm?.cancel() }

    /// This heartbeat has no time and may be part of a backlog, so the connection stays late for a moment.
    private func quiet() {
        guard deadline != nil else { return }
        deadline = nil
        stop()
        alarm = after(Self.quietGrace) { [weak self] in self?.update(nil) }
    }

    private func watch() {
        stop()
        check()
        guard let due = deadline, since == nil else { return }
        alarm = after(min(due.uptime - uptime(), Self.checkEvery)) { [weak self] in self?.watch() }
    }

    private func update(_ time: Date?) {
        guard time != since else { return }
        since = time
        changed()
    }
}
