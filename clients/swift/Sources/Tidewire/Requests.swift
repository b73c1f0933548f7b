import Foundation

/// What a request has besides its subject and value.
public struct RequestOptions: Sendable {
    public var headers: [String: String]
    /// The same message id is the same request. Nil: a random one.
    public var mid: String?
    /// After so many seconds no attempt starts, and the node refuses one that arrives late. Nil: it waits for ever.
    public var expires: TimeInterval?
    /// If no reply has come so many seconds after it was sent, the request fails with `uncertain`.
    public var replyWithin: TimeInterval
    /// The message id of an earlier request. This one is sent when that one has its reply or has failed, and is then
    /// retried for four seconds if it is `forbidden`.
    public var after: String?

    public init(
        headers: [String: String] = [:], mid: String? = nil, expires: TimeInterval? = nil,
        replyWithin: TimeInterval = 86_400, after: String? = nil
    ) {
        self.headers = headers
        self.mid = mid
        self.expires = expires
        self.replyWithin = replyWithin
        self.after = after
    }
}

extension Tidewire {
    /// Sends a value as JSON: see ``request(_:value:options:)``.
    public func request(
        _ subject: String, _ value: some Encodable & Sendable, options: RequestOptions = RequestOptions()
    ) async throws -> Message {
        try await request(subject, value: Value(encoding: value), options: options)
    }

    /// Publishes, and returns the backend's reply. The client must have been made with `replies`.
    ///
    /// It throws a ``TidewireError`` as a publish does, and sends nothing if replies cannot be read. If the task is
    /// cancelled or the process ends, the request goes on, and its reply comes in ``replies``.
    public func request(
        _ subject: String, value: Value, options: RequestOptions = RequestOptions()
    ) async throws -> Message {
        try await ask(subject, value, options)()
    }

    /// Makes a request without waiting. Calls for one subject keep their order, which tasks would not.
    public func enqueueRequest(
        _ subject: String, value: Value, options: RequestOptions = RequestOptions()
    ) -> Task<Message, any Error> {
        Task(operation: ask(subject, value, options))
    }

    /// The ends of the requests whose caller is gone: cancelled, or of an earlier process. Replies wait for a loop.
    public var replies: Replies { Replies(client: self) }

    /// Puts a request into the outbox, and returns a function that waits for its reply.
    private func ask(
        _ subject: String, _ value: Value, _ options: RequestOptions
    ) -> @Sendable () async throws -> Message {
        guard let replyStem else {
            let reason = TidewireError(.badRequest, "a request needs the client's replies, such as /replies/anna")
            let error = reject(subject, value, mid: options.mid, for: reason)
            return { throw error }
        }
        let (answers, out) = AsyncThrowingStream.makeStream(of: Message.self)
        let caller = UUID()
        let mid = options.mid ?? randomID()
        let expires = options.expires.map { Date().milliseconds + Self.milliseconds($0) }
        let isFromErrorLoop = errorLoops.isCallerHandlingFailure
        post { [self] parts in
            do {
                let op = try PublishOptions(headers: options.headers, mid: mid).op(subject, value)
                let entry = try OutboxEntry(JSON(text: JSON.object(op)), expires: expires)
                entry.reply = Subject(replyStem + "/" + Self.escape(key: Data(mid.utf8)))
                entry.replyMilliseconds = Self.milliseconds(options.replyWithin)
                entry.earlierMid = options.after
                entry.isFromErrorLoop = isFromErrorLoop
                entry.caller = (caller, { out.yield($0) })
                entry.done = { out.finish(throwing: $0.failure) }
                parts.publish(entry)
            } catch {
                out.finish(throwing: reject(subject, value, mid: mid, for: error))
            }
        }
        return { [self] in
            for try await reply in answers {
                post { $0.outbox.leave(caller, hasReply: true) }
                return reply
            }
            post { $0.outbox.leave(caller, hasReply: false) }
            throw CancellationError()
        }
    }
}
