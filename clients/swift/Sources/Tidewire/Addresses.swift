import Foundation

/// Chooses the address of each attempt to connect.
///
/// A round tries each address once, in random order, so the clients of a node that stops spread over the others. It
/// goes on after a connection has succeeded, which spreads them better over a rolling restart than a fresh choice.
struct Addresses {
    /// The addresses of the last `bye`, which come first. The node has shuffled them.
    var hints: [URL] = []

    private let all: [URL]
    private let inOrder: Bool
    private var untried: [URL] = []
    private var last: URL?

    init(_ all: [URL], inOrder: Bool) {
        self.all = all
        self.inOrder = inOrder
    }

    mutating func next(using random: inout some RandomNumberGenerator) -> URL {
        if untried.isEmpty { untried = all }
        if inOrder { return hints.isEmpty ? untried.removeFirst() : hints.removeFirst() }
        let others = untried.filter { $0 != last }
        let url = hints.isEmpty ? others.randomElement(using: &random) ?? untried[0] : hints.removeFirst()
        untried.removeAll { $0 == url }
        last = url
        return url
    }
}
