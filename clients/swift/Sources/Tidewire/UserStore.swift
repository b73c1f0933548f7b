import Foundation

/// Serializes all access to one ``StorePart``. Jobs run on a background queue, and their results reach the engine in
/// the same order.
@Engine
final class UserStore {
    typealias Job<T> = @Sendable (OutboxStore) throws -> T
    typealias Then<T> = @Engine @Sendable (Result<T?, TidewireError>) -> Void

    let report: @Engine @Sendable (TidewireError) -> Void
    /// The store belongs to the current user. ``Account`` decides that.
    var isOpen = false
    /// The outbox also finishes its work with the store while ``Account/awaitsNode``.
    var isOpenToOutbox = false
    /// The client has a store, and has not stopped using it.
    var exists: Bool
    let move: KeylessMove?

    private let outboxStore: OutboxStore?
    private let queue = DispatchQueue(label: "Tidewire.Store")
    private var lastFailure: TidewireError?
    private var repairing: Alarm?
    private var backoff = Backoff(from: 0.25, to: 10)

    init(_ part: StorePart?, report: @escaping @Engine @Sendable (TidewireError) -> Void) {
        outboxStore = part.map(OutboxStore.init)
        (exists, move) = (part != nil, part.map { KeylessMove(to: $0, report: report) })
        self.report = report
    }

    /// Runs a job after the earlier ones. If there is no store or it is not open, the job is skipped and the result is
    /// nil.
    func use<T: Sendable>(forOutbox: Bool = false, _ job: @escaping Job<T>, then: @escaping Then<T> = { _ in }) {
        if forOutbox ? isOpenToOutbox : isOpen { run(job, then: then) } else { whenIdle { then(.success(nil)) } }
    }

    /// Runs a job even if the store is not open. A failure is also reported to the app, unless the previous job failed
    /// in the same way.
    func run<T: Sendable>(_ job: @escaping Job<T>, then: @escaping Then<T> = { _ in }) {
        queue.async { [self, move, outboxStore = exists ? outboxStore : nil] in
            let result = Result { try outboxStore.flatMap { try move?.finish() == true ? job($0) : nil } }
                .mapError(TidewireError.init(ofStore:))
            let needsRepair = outboxStore?.needsRepair == true
            Engine.post { [self] in
                if let error = result.failure, error != lastFailure { report(error) }
                lastFailure = result.failure
                if needsRepair { planRepair() } else { backoff.reset() }
                then(result)
            }
        }
    }

    /// Runs a job on the store's queue, even if the client has stopped using the store.
    func note(_ job: @escaping @Sendable (OutboxStore) -> Void) {
        if let outboxStore { queue.async { job(outboxStore) } }
    }

    /// Runs a job on the engine when all earlier jobs have finished.
    func whenIdle(_ job: @escaping Engine.Job) { queue.async { Engine.post(job) } }

    private func planRepair() {
        guard repairing == nil else { return }
        repairing = after(backoff.next()) { [self] in
            repairing = nil
            use(forOutbox: true) { try $0.repair() }
        }
    }
}

extension Result {
    var failure: Failure? {
        if case .failure(let error) = self { error } else { nil }
    }
}
