import Foundation

/// How the client reaches nodes. Tests of an app may use their own.
public protocol Transport: Sendable {
    /// Begins to open a WebSocket with a subprotocol.
    func connect(to url: URL, subprotocol: String) -> any TextSocket

    /// Sends a GET request that accepts gzip. Throws only if there is no whole answer.
    func get(_ url: URL, headers: [String: String]) async throws -> HTTPAnswer
}

/// A WebSocket with text frames. One task receives, and another one sends.
public protocol TextSocket: Sendable {
    /// Returns the next frame. Throws when the connection has ended, also by ``close()``.
    ///
    /// For a refused handshake, throw ``TidewireError/init(handshakeStatus:)``, so that lists can show it.
    func receive() async throws -> String

    func send(_ frame: String) async throws

    /// May be called more than once.
    func close()

    /// The node's close code, once ``receive()`` has thrown.
    var closeCode: Int? { get }
}

/// An answer to a request.
public struct HTTPAnswer: Sendable {
    let status: Int
    let body: Data
    let header: @Sendable (String) -> String?

    /// `header` returns the value of a header, whose name has any case.
    public init(status: Int, body: Data, header: @escaping @Sendable (String) -> String?) {
        self.status = status
        self.body = body
        self.header = header
    }
}

/// A socket that can end without saying that the client leaves, so that its held keys stay for the next connection.
protocol ReplaceableSocket: TextSocket {
    func closeToReconnect()
}
