import Foundation

#if canImport(FoundationNetworking)
    import FoundationNetworking
#endif

/// The transport of Foundation, which is the default.
public struct URLSessionTransport: Transport {
    private static let shared = URLSession(configuration: .ephemeral)  // no user's records in a cache on disk
    private let session: URLSession

    /// A session of your own may have a delegate that pins certificates.
    public init(session: URLSession? = nil) { self.session = session ?? Self.shared }

    public func connect(to url: URL, subprotocol: String) -> any TextSocket {
        var request = URLRequest(url: url)
        request.setValue(subprotocol, forHTTPHeaderField: "Sec-WebSocket-Protocol")
        #if os(Linux)
            request.setValue("Upgrade", forHTTPHeaderField: "Connection")  // it would send keep-alive
        #endif
        let task = session.webSocketTask(with: request)
        task.maximumMessageSize = 64 << 20  // the default of 1 MiB is less than the frame of a large record
        task.resume()
        return Socket(task: task)
    }

    public func get(_ url: URL, headers: [String: String]) async throws -> HTTPAnswer {
        var request = URLRequest(url: url, cachePolicy: .reloadIgnoringLocalCacheData)
        request.allHTTPHeaderFields = headers
        let (body, response) = try await session.data(for: request)
        guard let response = response as? HTTPURLResponse else { throw URLError(.badServerResponse) }
        return HTTPAnswer(status: response.statusCode, body: body) { response.value(forHTTPHeaderField: $0) }
    }

    private struct Socket: ReplaceableSocket {
        let task: URLSessionWebSocketTask

        func receive() async throws -> String {
            do {
                guard case .string(let frame) = try await message() else { throw Malformed("a text frame") }
                return frame
            } catch {
                let status = (task.response as? HTTPURLResponse)?.statusCode
                throw status.flatMap(TidewireError.init(handshakeStatus:)) ?? error
            }
        }

        /// Before iOS 17, Foundation's async form may never return once the socket is cancelled.
        private func message() async throws -> URLSessionWebSocketTask.Message {
            // Unlike a continuation, a stream ends with its task, however often the callback comes.
            let (messages, out) = AsyncThrowingStream.makeStream(of: URLSessionWebSocketTask.Message.self)
            task.receive { out.yield(with: $0) }
            for try await message in messages { return message }
            throw CancellationError()
        }

        func send(_ frame: String) async throws { try await task.send(.string(frame)) }

        func close() { task.cancel(with: .normalClosure, reason: nil) }

        func closeToReconnect() { task.cancel() }

        var closeCode: Int? { task.closeCode == .invalid ? nil : task.closeCode.rawValue }
    }
}

#if canImport(FoundationNetworking)
    extension URLSessionWebSocketTask {
        /// The Foundation of Linux has only the async form.
        fileprivate func receive(completionHandler: @escaping @Sendable (Result<Message, any Error>) -> Void) {
            Task {
                do {
                    completionHandler(.success(try await receive()))
                } catch {
                    completionHandler(.failure(error))
                }
            }
        }
    }
#endif
