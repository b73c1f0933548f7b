import Foundation

/// Knows which tasks are handling a failed publish in a loop over the client's errors. If the loss of a publish that
/// such a task makes were reported too, that could repeat for ever. Any thread may use it.
final class ErrorLoops: @unchecked Sendable {
    /// A loop lives as long as its stream, so one that the app leaves with `break` is forgotten.
    private final class Loop: Sendable {
        let id = UUID()
        let loops: ErrorLoops

        init(of loops: ErrorLoops) { self.loops = loops }

        deinit { loops.set(task: nil, of: id) }
    }

    private let lock = NSLock()
    private var tasks: [UUID: Int] = [:]

    var isCallerHandlingFailure: Bool {
        guard let task = Self.currentTask() else { return false }
        return lock.withLock { tasks.values.contains(task) }
    }

    /// Returns the same errors. A task counts as handling one until it asks for the next.
    func watch(_ errors: AsyncStream<TidewireError>) -> AsyncStream<TidewireError> {
        let loop = Loop(of: self)
        let next: @Sendable () async -> TidewireError? = {
            loop.loops.set(task: nil, of: loop.id)
            for await error in errors {
                if error.mid != nil { loop.loops.set(task: ErrorLoops.currentTask(), of: loop.id) }
                return error
            }
            return nil
        }
        return AsyncStream(unfolding: next)
    }

    private func set(task: Int?, of loop: UUID) { lock.withLock { tasks[loop] = task } }

    private static func currentTask() -> Int? { withUnsafeCurrentTask { $0?.hashValue } }
}
