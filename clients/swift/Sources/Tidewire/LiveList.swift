import Foundation

/// The current records of a subject. The first loop starts the list, and the last one ends it.
///
/// Each loop gets the latest snapshot first. One that is slow gets only the newest.
public struct LiveList: AsyncSequence, Sendable {
    let client: Tidewire
    let query: Query

    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let client: Tidewire  // stays open
        fileprivate var snapshots: AsyncStream<Snapshot>.Iterator

        public mutating func next() async -> Snapshot? { await snapshots.next() }
    }

    public func makeAsyncIterator() -> AsyncIterator {
        let (snapshots, out) = AsyncStream.makeStream(of: Snapshot.self, bufferingPolicy: .bufferingNewest(1))
        let id = UUID()
        // Not in the job: a stream that has ended by then would never call it.
        out.onTermination = { [client] _ in client.post { $0.lists.leave(id) } }
        client.post { parts in
            if parts.isClosed { out.finish() } else { parts.lists.serve(query, to: out, id: id) }
        }
        return AsyncIterator(client: client, snapshots: snapshots.makeAsyncIterator())
    }

    /// Loads the next page as soon as the list is connected.
    ///
    /// It returns when the latest snapshot has the page or an error, or when no loop follows the list any more. A loop
    /// that runs may get that snapshot later, but a new one starts with it.
    public func more() async {
        await Engine.wait { done in client.parts.lists.more(of: query, then: done) }
    }

    /// Publishes a value as JSON: see ``publish(_:value:options:)``.
    @discardableResult
    public func publish(
        _ subject: String, _ value: some Encodable & Sendable, options: PublishOptions = PublishOptions()
    ) async throws -> Acked {
        try await publish(subject, value: Value(encoding: value), options: options)
    }

    /// Publishes to a subject of this list, and returns when the latest snapshot has the change, or the list is
    /// refused. As with ``more()``, a loop may get that snapshot later.
    ///
    /// Throws a ``TidewireError``. If the task is cancelled, only the waiting ends.
    @discardableResult
    public func publish(
        _ subject: String, value: Value, options: PublishOptions = PublishOptions()
    ) async throws -> Acked {
        try await add(subject, value, options)()
    }

    /// Does the same without waiting. Calls for one subject keep their order.
    @discardableResult
    public func enqueue(
        _ subject: String, value: Value, options: PublishOptions = PublishOptions()
    ) -> Task<Acked, any Error> {
        Task(operation: add(subject, value, options))
    }

    private func add(
        _ subject: String, _ value: Value, _ options: PublishOptions
    ) -> @Sendable () async throws -> Acked {
        guard query.subject.covers(Subject(subject)) else {
            let message = "\(subject) is not in the list \(query.subject.text): use the client's publish"
            let error = client.reject(subject, value, mid: options.mid, for: TidewireError(.badRequest, message))
            return { throw error }
        }
        let id = UUID()
        client.post { parts in
            if !parts.isClosed { parts.lists.serve(query, to: nil, id: id) }
        }
        var options = options
        options.ack = .replicated
        let answer = client.add(subject, value, options)
        return {
            defer { client.post { $0.lists.leave(id) } }
            let acked = try await answer()
            let (shown, out) = AsyncStream.makeStream(of: Never.self)
            client.post { parts in
                guard let position = acked.position, let feed = parts.lists.feed(of: id) else { return out.finish() }
                feed.reach(position) { out.finish() }
            }
            for await _ in shown {}
            return acked
        }
    }

    /// Deletes the stored lists that this one's subject covers, with any options. Throws if the store fails.
    ///
    /// One that is live stays on the screen, and is not stored again until it is started anew.
    public func forget() async throws(TidewireError) {
        let failure: TidewireError? = await Engine.answer { done in client.parts.forget(query.subject, then: done) }
        if let failure { throw failure }
    }
}
