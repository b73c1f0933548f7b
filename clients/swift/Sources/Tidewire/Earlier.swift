/// A page of the records that came before the start of a subscription.
public struct Earlier: Sendable {
    /// The oldest record comes first.
    public let records: [Message]
    /// Another call may bring more, even if this page is short or empty.
    public let hasMore: Bool
    /// The node's search had to stop for this reason, such as `index`. It is nil if the search was complete.
    public let limited: String?
}

extension Records {
    /// Returns up to `limit` records, 1 to 1,000, that precede all that the latest loop and earlier calls have got.
    ///
    /// It waits for the first loop over this value, and for a connection. The subject must be one key, without a
    /// filter or conflation. With `resume` it starts at that cursor. After a call that has thrown a ``TidewireError``
    /// or was cancelled, the next one asks for the same page.
    public func earlier(limit: Int = 100) async throws -> Earlier {
        guard (1...1000).contains(limit) else { throw TidewireError(.badRequest, "limit is \(limit): pass 1 to 1,000") }
        guard subject.hasKey, !subject.isPattern, !has("filter") else {
            throw TidewireError(.badRequest, "earlier needs one key: subscribe without a pattern or a filter")
        }
        guard !has("conflate_ms") else {
            throw TidewireError(
                .badRequest, "earlier would miss the records that conflation skips: subscribe without conflate")
        }
        await Engine.wait { $0() }  // A loop that has begun before this call is now the latest.
        return try await latest.earlier(limit: limit, of: client)
    }

    /// Whether the key may have records before those that the latest loop and ``earlier(limit:)`` have got.
    ///
    /// It is nil until a node has said so, in its answer to `last` or with a page.
    public var hasEarlier: Bool? {
        get async { await Engine.answer { $0(latest.scrollback?.hasMore) } }
    }

    /// Why the node's search for `last`, or for the latest page, had to stop. It is nil without a reason.
    public var lastLimited: String? {
        get async { await Engine.answer { $0(latest.scrollback?.limited) } }
    }

    private func has(_ field: String) -> Bool { fields.contains { $0.0 == field && $0.1 != nil } }
}

/// Passes the calls of ``Records/earlier(limit:)`` to the subscription of the latest loop.
@Engine
final class LatestLoop {
    var scrollback: Scrollback?

    nonisolated init() {}

    func earlier(limit: Int, of client: Tidewire) async throws -> Earlier {
        let parts = client.parts
        try await parts.links.changes.wait { scrollback != nil || parts.isClosed }
        guard let scrollback else { throw Scrollback.closed }
        return try await scrollback.next(limit: limit)
    }
}
