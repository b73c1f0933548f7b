import Foundation

/// A key that exists while the client is connected, and while you keep this object.
///
/// Any thread may call it, and calls take effect in their order.
public final class Hold: Sendable {
    /// What a hold has now.
    public struct State: Equatable, Sendable {
        /// The key's full subject, as lists have it. Each connection has another. Nil: no node has the key.
        public var subject: String?
        /// Why the cluster refuses the hold or its latest value, or why the hold has ended. A lost network is no error.
        public var error: TidewireError?
    }

    private let client: Tidewire
    private let holder: Holder

    fileprivate init(_ client: Tidewire, _ subject: String, _ value: Value) throws(TidewireError) {
        let field = try Self.field(value)
        self.client = client
        holder = Holder(Subject(subject))
        client.post { [holder] in $0.holds.add(holder, field) }
    }

    deinit { close() }

    /// The state now, and after each change. It ends with the hold.
    public var states: AsyncStream<State> {
        AsyncStream(bufferingPolicy: .bufferingNewest(1)) { out in
            Engine.post { [holder] in
                out.yield(holder.state)
                holder.listeners.add(out)
            }
        }
    }

    /// Sets a value as JSON: see ``set(value:)``.
    public func set(_ value: some Encodable) throws { try set(value: Value(encoding: value)) }

    /// Replaces the value. Values that follow each other quickly may be skipped. Throws for a null, and broken JSON.
    public func set(value: Value) throws(TidewireError) {
        let field = try Self.field(value)
        client.post { [holder] in $0.holds.set(holder, field) }
    }

    /// Lets go. The key is deleted, unless this client has another hold of the subject.
    public func close() { client.post { [holder] in $0.holds.end(holder, nil) } }

    private static func field(_ value: Value) throws(TidewireError) -> Holder.Field {
        guard let (name, text) = try value.field().first, let text else {
            throw TidewireError(.badRequest, "a hold needs a value: call close to let go")
        }
        return Holder.Field(name: name, text: Array(text.utf8))
    }
}

extension Tidewire {
    /// Holds a value as JSON: see ``hold(_:value:)``.
    public func hold(_ subject: String, _ value: some Encodable) throws -> Hold {
        try hold(subject, value: Value(encoding: value))
    }

    /// Holds a key in the cluster's topic of presence. It exists while the client is connected, so not during a pause.
    ///
    /// Holds of one subject share a key, with the value that was set last. Throws for a null, and for broken JSON.
    public func hold(_ subject: String, value: Value) throws(TidewireError) -> Hold { try Hold(self, subject, value) }
}

/// The engine's side of a ``Hold``.
@Engine
final class Holder {
    /// The value, as a field of the op. It compares bytes for the same reason as a ``Subject``.
    struct Field: Equatable, Sendable {
        let name: String
        let text: [UInt8]
    }

    let subject: Subject
    let listeners = Listeners<Hold.State>()
    var value: Field?
    /// It is set while the hold waits for a node to name its user again.
    var user: Identity?
    /// The hold was made after a logout, and no user has been named since.
    var isForNextUser = false
    private(set) var state = Hold.State()

    nonisolated init(_ subject: Subject) { self.subject = subject }

    func show(_ next: Hold.State) {
        guard next.subject != state.subject || next.error?.code != state.error?.code else { return }
        state = next
        listeners.send(next)
    }
}
