import Foundation

/// Tells the users of a device apart, by the rule in "Keep users apart" of clients/README.md.
struct Identity: Equatable, Sendable {
    private static let perToken = ["exp", "iat", "nbf", "jti"]
    private static let maxDepth = 8
    private static let conflict: Int64 = -1  // This digest equals that of no value.

    /// The name that a node has told. Names are bytes for the same reason as a ``Subject``.
    private(set) var user: [UInt8]?
    /// A node has said that it takes the name from this claim.
    private var claim: String?
    /// This is the only claim that earlier releases store and read.
    private(set) var sub: [UInt8]?
    /// It has a digest of each text and number in a JWT, under a name such as `user.id`. The JWT is not verified.
    private var claims: [String: Int64]?

    init(user: String? = nil, sub: String? = nil) {
        self.user = user.flatMap { $0.isEmpty ? nil : Array($0.utf8) }
        self.sub = sub.flatMap { $0.isEmpty ? nil : Array($0.utf8) }
    }

    /// Reads a token, and a node's answer to it.
    init(token: String?, answer: Op? = nil) {
        let values = token.flatMap(Self.payload(of:)).map { Self.values(in: $0, prefix: "", depth: Self.maxDepth) }
        self.init(user: answer?["user"]?.string, sub: values?["sub"])
        claim = (try? answer?["user_claim"]?.elements())?.compactMap(\.string).joined(separator: ".")
        claims = values?.mapValues { Self.digest(Array($0.utf8)) }
    }

    init(stored: Op) {
        self.init(user: stored["user"]?.string, sub: stored["sub"]?.string)
        claim = stored["claim"]?.string
        claims = (try? stored["claims"]?.fields())?.mapValues { $0.integer ?? Self.conflict }
    }

    /// Nothing tells this identity from another.
    var isBlank: Bool { user == nil && sub == nil && claims == nil }

    var fields: JSON.Fields {
        let names: JSON.Fields = [("user", user), ("sub", sub)].map {
            ($0, $1.map { JSON.quote(String(decoding: $0, as: UTF8.self)) })
        }
        let digests: JSON.Fields? = claims?.map { ($0.key, String($0.value)) }
        return names + [("claim", claim.map(JSON.quote)), ("claims", digests.map(JSON.object))]
    }

    /// Returns false if two users differ, or a token lacks what is kept of the user whom a node has named.
    func isSame(as newer: Identity) -> Bool {
        let (ours, theirs) = (digests, newer.digests)
        func agree(_ names: [String]) -> Bool? {
            let shared = names.filter { ours[$0] != nil && theirs[$0] != nil }
            return shared.isEmpty ? nil : shared.allSatisfy { ours[$0] == theirs[$0] }
        }
        if user != nil && newer.user != nil {
            return (holding(user, in: newer.kept).isEmpty ? agree(kept + newer.kept) : nil) ?? (user == newer.user)
        }
        if !kept.isEmpty && newer.claims != nil { return agree(kept) == true }
        // An earlier release has stored only the name, so any claim may be the one that holds it.
        let isOnlyName = user != nil && claims == nil
        if isOnlyName && newer.claims != nil && newer.holding(user, in: Array(theirs.keys)).isEmpty { return false }
        return agree(newer.kept) ?? agree([claim ?? "sub"]) ?? true
    }

    /// Adds what another identity of the same person knows. Only a token that a node has named replaces earlier claims.
    mutating func learn(from newer: Identity) {
        guard isSame(as: newer), user == nil || newer.user != nil else { return }
        if let theirs = newer.claims { claims = newer.user != nil ? theirs : digests.merging(theirs) { old, _ in old } }
        (user, claim, sub) = (newer.user, newer.claim ?? claim, newer.sub ?? sub)
    }

    /// Merges a client's tokens. A claim that changes before a node answers may be the user's, so it matches nobody.
    mutating func follow(_ newer: Identity) {
        learn(from: newer)
        guard user == nil, let theirs = newer.claims else { return }
        claims = digests.merging(theirs) { $0 == $1 ? $0 : Self.conflict }
    }

    /// Keeps the claim that a node has named for another user, because it also tells the next users apart.
    mutating func inheritClaim(from other: Identity) { claim = claim ?? other.claim }

    var digests: [String: Int64] { claims ?? sub.map { ["sub": Self.digest($0)] } ?? [:] }

    /// A user whom a node has named has several kept claims only if nothing says which one counts.
    var kept: [String] {
        holding(user, in: [claim ?? "sub", "sub"]).first.map { [$0] } ?? holding(user, in: Array(digests.keys))
    }

    private func holding(_ name: [UInt8]?, in names: [String]) -> [String] {
        names.filter { name != nil && digests[$0] == name.map(Self.digest) }
    }

    /// Returns a checksum, so that a store need not hold what a token says.
    private static func digest(_ text: [UInt8]) -> Int64 {
        var sum: Int64 = 0
        for unit in String(decoding: text, as: UTF8.self).utf16 { sum = (sum * 65_599 + Int64(unit)) % 68_719_476_731 }
        return sum
    }

    private static func payload(of token: String) -> [String: JSON]? {
        let parts = token.split(separator: ".", omittingEmptySubsequences: false)
        guard parts.count == 3 else { return nil }
        let base64 = parts[1].replacingOccurrences(of: "-", with: "+").replacingOccurrences(of: "_", with: "/")
        let padding = String(repeating: "=", count: (4 - base64.utf8.count % 4) % 4)
        guard let payload = Data(base64Encoded: base64 + padding) else { return nil }
        return try? JSON(ArraySlice(payload)).fields()
    }

    private static func values(in claims: [String: JSON], prefix: String, depth: Int) -> [String: String] {
        var found: [String: String] = [:]
        for (key, value) in claims where !perToken.contains(prefix + key) {
            if let text = value.string ?? (value.text.last?.isNumber == true ? value.text : nil), !text.isEmpty {
                found[prefix + key] = text
            } else if depth > 1, let inner = try? value.fields() {
                found.merge(values(in: inner, prefix: prefix + key + ".", depth: depth - 1)) { outer, _ in outer }
            }
        }
        return found
    }
}
