import Foundation

/// Decides when a client pauses. It has no timer and no connection: each event returns what the client must do.
///
/// | event            | in                          | leads to  |
/// | ---------------- | --------------------------- | --------- |
/// | keep, resume     | lingering, draining, paused | active    |
/// | the last release | active                      | lingering |
/// | pause, no handle | active, lingering, paused   | draining  |
/// | timeOut          | lingering                   | draining  |
/// | timeOut, drained | draining                    | paused    |
/// | close            | any phase                   | closed    |
///
/// So a client with a handle is always active or closed.
struct Lifecycle {
    enum Phase {
        case active
        /// The last handle was released a moment ago. The client stays connected, because the next scene may take one.
        case lingering
        /// A pause sends what was published before it.
        case draining
        case paused
        case closed
    }

    enum Effect {
        case nothing
        /// Save the lists, and stay connected.
        case save
        /// Save the lists and send what waits. Call ``Lifecycle/drained()`` when nothing is left.
        case drain
        case disconnect
        /// Cut the backoff short, and leave connections and attempts alone.
        case wake
        /// End a pause if there is one, and replace all connections.
        case resume
        /// Replace the connections.
        case reconnect
    }

    private(set) var phase = Phase.active
    private var handles: Set<UUID> = []

    /// How long after the start of this phase ``timeOut()`` is due. Callers of a pause or release wait while it has one.
    var limit: TimeInterval? {
        switch phase {
        case .lingering: 0.7
        case .draining: 5
        default: nil
        }
    }

    mutating func keep(_ handle: UUID) -> Effect {
        handles.insert(handle)
        // A pause that is still sending may wait on a dead connection.
        return enter(.active, phase == .draining || phase == .paused ? .resume : .wake)
    }

    mutating func release(_ handle: UUID) -> Effect {
        handles.remove(handle) != nil && handles.isEmpty ? enter(.lingering, .nothing) : .nothing
    }

    mutating func pause() -> Effect { handles.isEmpty ? enter(.draining, .drain) : enter(.active, .save) }

    mutating func resume() -> Effect { enter(.active, .resume) }

    func networkChanged() -> Effect { phase == .paused || phase == .closed ? .nothing : .reconnect }

    mutating func timeOut() -> Effect { phase == .lingering ? pause() : drained() }

    mutating func drained() -> Effect { phase == .draining ? enter(.paused, .disconnect) : .nothing }

    mutating func close() -> Effect { enter(.closed, .disconnect) }

    private mutating func enter(_ next: Phase, _ effect: Effect) -> Effect {
        guard phase != .closed else { return .nothing }
        phase = next
        return effect
    }
}
