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

    /// While the connection is late, this is when the node sent the last heartbeat that has arrived.
    private(set) var since: Date?

    private let changed: () -> Void
    private let began = uptime()
    private var lastElapsed: TimeInterval = 0
    private var baseline: TimeInterval = 0  // This is the offset between the clocks for a heartbeat without a delay.
    private var isBusy = false
    private var alarm: Alarm?

    /// It must be made when the connection's first frame arrives.
    init(changed: @escaping () -> Void) { self.changed = changed }

    func heartbeat(_ op: Op) {
        guard let elapsed = op.interval("elapsed_ms"), let asked = op.interval("timeout_ms"), asked > 0 else {
            return quiet()
        }
        let timeout = min(asked, Self.maxTimeout)
        let offset = uptime() - began - elapsed
        baseline = min(offset, baseline + max(0, elapsed - lastElapsed) * Self.maxDrift)
        lastElapsed = elapsed
        isBusy = true
        let delay = offset - baseline
        let sentAt = Date(ago: delay)
        let limit = since == nil ? timeout : timeout / 2
        update(sentAt, in: timeout - delay)
        update(delay > limit ? sentAt : nil)
    }

    func stop() { alarm?.cancel() }

    /// This heartbeat has no time and may be part of a backlog, so the connection stays late for a moment.
    private func quiet() {
        if isBusy { update(nil, in: Self.quietGrace) }
        isBusy = false
    }

    private func update(_ time: Date?, in seconds: TimeInterval) {
        stop()
        alarm = after(seconds) { [weak self] in self?.update(time) }
    }

    private func update(_ time: Date?) {
        guard time != since else { return }
        since = time
        changed()
    }
}
