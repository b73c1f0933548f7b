// Stands in for what Screen.swift uses of Network, which only Apple's systems have. Scenes.swift plays the system.
import Foundation

public struct NWPath: Sendable {
    public enum Status: Sendable { case satisfied, unsatisfied, requiresConnection }

    public let status: Status

    public init(_ status: Status) { self.status = status }
}

@MainActor
public final class NWPathMonitor {
    public private(set) static var started: [NWPathMonitor] = []

    public var pathUpdateHandler: (@Sendable (NWPath) -> Void)?

    public init() {}

    /// Like Apple's, it reports the current path first.
    public func start(queue: DispatchQueue) {
        Self.started.append(self)
        pathUpdateHandler?(NWPath(.satisfied))
    }

    public func cancel() { Self.started.removeAll { $0 === self } }
}
