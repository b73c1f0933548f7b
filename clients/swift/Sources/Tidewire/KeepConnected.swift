import Foundation

/// A reason for a client to be connected, such as a scene that is shown. The end of the object releases it too.
public final class KeepConnected: Sendable {
    private let client: Tidewire
    private let id = UUID()

    fileprivate init(_ client: Tidewire) {
        self.client = client
        client.post { [id] parts in parts.handle { $0.keep(id) } }
    }

    deinit { release() }

    /// Gives the handle back. A second call does nothing more.
    ///
    /// After the last handle the task ends with the pause that follows, or as soon as it is clear that there will be
    /// none. On iOS await it within a background task.
    @discardableResult
    public func release() -> Task<Void, Never> { client.awaitPause { [id] in $0.release(id) } }
}

extension Tidewire {
    /// Keeps the client connected until the handle is released. Each scene and each background task takes its own.
    ///
    /// It ends a pause, and costs a connected client nothing. 700 ms after the last release the client pauses.
    public func keepConnected() -> KeepConnected { KeepConnected(self) }
}
