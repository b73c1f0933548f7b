import Foundation

/// Tells the users of a device apart, by the rule in "Keep users apart" of clients/README.md.
struct Identity: Equatable, Sendable {
    private static let usualID = "^(id|(.*[./:-])?(sub|uid|oid|user|user[._-]?id|nameid|nameidentifier))$"
    private static let perToken = ["exp", "iat", "nbf", "jti"]
    private static let maxDepth = 8
    private static let conflict: Int64 = -1  // This digest equals that of no value.

    /// The name that a node has told. Names are bytes for the same reason as a ``Subject``.
    private(set) var user: [UInt8]?
    /// This is the only claim that earlier releases store and read.
    private(set) var sub: [UInt8]?
    /// It has a digest of each text and number in a JWT, under a name such as `user.id`. The JWT is not verified.
    private var claims: [String: Int64]?

    init(user: String? = nil, sub: String? = nil) {
        self.user = user.flatMap { $0.isEmpty ? nil : Array($0.utf8) }
        self.sub = sub.flatMap { $0.isEmpty ? nil : Array($0.utf8) }
    }

    init(token: String?, user: String? = nil) {
        let values = token.flatMap(Self.payload(of:)).map { Self.values(in: $0, prefix: "", depth: Self.maxDepth) }
        self.init(user: user, sub: values?["sub"])
        claims = values?.mapValues { Self.digest(Array($0.utf8)) }
    }

    init(stored: Op) {
        self.init(user: stored["user"]?.string, sub: stored["sub"]?.string)
        claims = (try? stored["claims"]?.fields())?.mapValues { $0.integer ?? Self.conflict }
    }

    var isUnknown: Bool { user == nil && usualClaims.isEmpty }

    /// Nothing tells this identity from another.
    var isBlank: Bool { isUnknown && claims == nil }

    var fields: JSON.Fields {
        let names: JSON.Fields = [("user", user), ("sub", sub)].map {
            ($0, $1.map { JSON.quote(String(decoding: $0, as: UTF8.self)) })
        }
        let digests: JSON.Fields? = claims?.map { ($0.key, String($0.value)) }
        return names + [("claims", digests.map(JSON.object))]
    }

    /// Returns false if the two differ, or if a token does not show that it belongs to the user whom a node has named.
    func isSame(as newer: Identity) -> Bool {
        let names = userClaims
        if user != nil && newer.user != nil {
            if newer.userClaims.contains(where: names.contains) { return user == newer.user }
            return hasName(of: newer) ?? newer.hasName(of: self) ?? (user == newer.user)
        }
        if let user, let theirs = newer.claims {
            if !names.isEmpty { return names.contains { theirs[$0] != nil } && agrees(with: newer, in: names) }
            if claims == nil && !newer.hasEarlierName(user, ownerHasSub: sub != nil) { return false }
        }
        return hasName(of: newer) ?? agrees(with: newer, in: usualClaims)
    }

    /// Adds what another identity of the same person knows. Only a token that a node has named replaces earlier claims.
    mutating func learn(from newer: Identity) {
        guard isSame(as: newer), user == nil || newer.user != nil else { return }
        if let theirs = newer.claims { claims = newer.user != nil ? theirs : digests.merging(theirs) { old, _ in old } }
        user = newer.user
        sub = newer.sub ?? sub
    }

    /// Works like ``learn(from:)``, for the tokens of one client. A claim that changes before a node has named the user
    /// may turn out to be the user claim, so it matches nobody from then on.
    mutating func follow(_ newer: Identity) {
        learn(from: newer)
        guard user == nil, let theirs = newer.claims else { return }
        claims = digests.merging(theirs) { $0 == $1 ? $0 : Self.conflict }
    }

    private var digests: [String: Int64] { claims ?? sub.map { ["sub": Self.digest($0)] } ?? [:] }

    /// These claims hold the name which a node has given, so the cluster's user claim is one of them.
    private var userClaims: [String] {
        let name = user.map(Self.digest)
        return digests.filter { $0.value == name }.map(\.key)
    }

    private var usualClaims: [String] {
        digests.keys.filter { $0.lowercased().range(of: Self.usualID, options: .regularExpression) != nil }
    }

    /// Returns whether this token has the name of an owner whose claims an earlier release has not recorded. An integer
    /// may be in any claim by chance, so the usual claims decide if there are any and the owner has no `sub`.
    private func hasEarlierName(_ name: [UInt8], ownerHasSub: Bool) -> Bool {
        let isInteger = name.allSatisfy { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
        let usual = isInteger && !ownerHasSub ? usualClaims : []
        return (usual.isEmpty ? Array(digests.keys) : usual).contains { digests[$0] == Self.digest(name) }
    }

    /// Returns whether none of these claims has two values.
    private func agrees(with other: Identity, in names: [String]) -> Bool {
        let (ours, theirs) = (digests, other.digests)
        return names.allSatisfy { ours[$0] == nil || theirs[$0] == nil || ours[$0] == theirs[$0] }
    }

    /// Returns whether this identity has the name of another in the same claims, or nil if it lacks one of them.
    private func hasName(of named: Identity) -> Bool? {
        let names = named.userClaims
        guard agrees(with: named, in: names) else { return false }
        return !names.isEmpty && names.allSatisfy { digests[$0] != nil } ? true : nil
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
