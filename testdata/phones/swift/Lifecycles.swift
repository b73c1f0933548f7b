// Seeded checks of the two parts of the client that decide without a clock or a connection.
import Foundation

@testable import Tidewire

enum Lifecycles {
    /// Compares the lifecycle with the rules as an app sees them, and its effects with a connection that obeys them.
    static func randomEventsKeepTheRules() {
        var random = Parsers()
        let handles = [UUID(), UUID(), UUID()]
        for run in 0..<1000 {
            var lifecycle = Lifecycle()
            var held: Set<UUID> = []
            var (isWanted, isConnected, isClosed) = (true, true, false)
            for step in 0..<40 {
                let handle = handles[random.below(handles.count)]
                let wasPaused = lifecycle.phase == .draining || lifecycle.phase == .paused
                let effect: Lifecycle.Effect
                switch random.below(41) {
                case 0..<6:
                    effect = lifecycle.keep(handle)
                    held.insert(handle)
                    isWanted = true
                    precondition(isClosed || effect == (wasPaused ? .resume : .wake), "a handle costs \(effect)")
                case 6..<20:
                    effect = lifecycle.release(handle)
                    if held.remove(handle) != nil { isWanted = !held.isEmpty }
                    precondition(effect == .nothing, "a release does not wait with \(effect)")
                case 20..<24:
                    effect = lifecycle.pause()
                    isWanted = !held.isEmpty
                case 24..<27:
                    effect = lifecycle.resume()
                    isWanted = true
                case 27..<32: effect = lifecycle.networkChanged()
                case 32..<37: effect = lifecycle.timeOut()
                case 37..<40: effect = lifecycle.drained()
                default:
                    effect = lifecycle.close()
                    isClosed = true
                }
                if effect != .nothing && effect != .save { isConnected = effect != .disconnect }

                let place = "run \(run), step \(step): \(lifecycle.phase)"
                precondition((lifecycle.phase == .active) == (isWanted && !isClosed), place)
                precondition(isConnected == (lifecycle.phase == .active || lifecycle.limit != nil), place)
                var later = lifecycle
                for _ in 0..<2 { _ = later.timeOut() }
                precondition(later.limit == nil, "\(place) is a pause that does not end")
            }
        }
    }

    /// The expected share of the first node is 7/12. It was all clients when each took the next address.
    static func aRollingRestartSpreadsClients() {
        var random = Parsers()
        let nodes = ["a", "b", "c"].compactMap { URL(string: "ws://\($0)/ws") }
        var perNode: [URL: Int] = [:]
        for _ in 0..<300 {
            var addresses = Addresses(nodes, inOrder: false)
            var node = addresses.next(using: &random)
            for stopped in nodes where node == stopped {
                node = addresses.next(using: &random)
                precondition(node != stopped, "it tries the same address again")
            }
            perNode[node, default: 0] += 1
        }
        precondition(perNode.values.allSatisfy { $0 <= 200 }, "the clients are on \(perNode)")
    }
}
