import Foundation

/// The end of a request whose caller is gone.
public struct Reply: Sendable {
    public let request: Pending
    /// What the backend has written. After a failure the request is in ``Tidewire/refused`` too.
    public let result: Result<Message, TidewireError>
}

/// The ends of the requests whose caller is gone. A reply is deleted when a loop has got it and goes on or ends.
public struct Replies: AsyncSequence, Sendable {
    let client: Tidewire

    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let client: Tidewire  // stays open
        fileprivate var deliveries: AsyncStream<Delivery>.Iterator
        fileprivate var receipt: Receipt?

        public mutating func next() async -> Reply? {
            receipt = nil
            while let delivery = await deliveries.next() {
                guard await delivery.outbox.markDelivered(delivery.request) else { continue }
                receipt = Receipt(delivery)
                return delivery.reply
            }
            return nil
        }
    }

    public func makeAsyncIterator() -> AsyncIterator {
        let (deliveries, out) = AsyncStream.makeStream(of: Delivery.self)  // the outbox's limits hold for it
        let id = UUID()
        out.onTermination = { [client] _ in client.post { $0.listenForReplies(nil, id: id) } }
        client.post { $0.listenForReplies(out, id: id) }
        return AsyncIterator(client: client, deliveries: deliveries.makeAsyncIterator())
    }
}

/// A reply on its way to a listener.
struct Delivery: Sendable {
    let reply: Reply
    let request: OutboxEntry
    let outbox: Outbox
}

/// Holds the loops over a client's ``Replies``. They are kept apart from the outbox, which is replaced when the user
/// changes.
@Engine
final class ReplyListeners {
    var listeners: [UUID: AsyncStream<Delivery>.Continuation] = [:]

    func deliver(_ result: Result<Message, TidewireError>, of request: OutboxEntry, in outbox: Outbox) {
        let delivery = Delivery(
            reply: Reply(request: request.pending, result: result), request: request, outbox: outbox)
        for listener in listeners.values { listener.yield(delivery) }
    }
}

/// Ends a request when the loop lets go of its reply.
private final class Receipt: Sendable {
    private let delivery: Delivery

    init(_ delivery: Delivery) { self.delivery = delivery }

    deinit { Engine.post { [delivery] in delivery.outbox.finish(delivery.request) } }
}
