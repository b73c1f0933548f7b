import Foundation

/// Calls the app's token function, which may throw, hang, or answer out of order.
///
/// Callers share the running call. One that hangs is overtaken by another, and its late answer counts only if no later
/// call has answered: the function may have shown a login, but an old user's token must not replace a new user's.
@Engine
final class Tokens {
    static let patience: TimeInterval = 60
    private static let hangsAfter: TimeInterval = 5
    private static let keepSpare: TimeInterval = 10

    /// Sees each token before anybody uses it.
    var look: (String?) -> Void = { _ in }
    /// The function has never failed, and has always given the same token: so the client has had only one user.
    private(set) var isSteady = true
    /// How often the function has been called.
    private(set) var calls = 0

    private let function: (@Sendable () async throws -> String?)?
    private var spare: (call: Task<String?, any Error>, started: Date)?
    private var running: [Int: Task<Void, Never>] = [:]  // The key is the number of the call.
    private var waiting: [AsyncThrowingStream<Never, any Error>.Continuation] = []
    private var deadline: Alarm?  // It exists while callers wait for the latest call.
    private var calledOn = Date()  // This is the time of day, because `uptime()` stands still while the device sleeps.
    private var isShared = false  // Refused lists may use the newest answer.
    private var newest: (call: Int, token: String?) = (0, nil)

    init(_ function: (@Sendable () async throws -> String?)?) { self.function = function }

    var exist: Bool { function != nil }

    /// Asks for a token that the next ``fetch(since:)`` will use, and calls `done` after the answer or the failure.
    func prefetch(then done: @escaping Engine.Job) {
        let call = Task { try await ask() }
        spare = (call, Date())
        Task {
            let token = try? await call.value
            if token == nil && spare?.call == call { dropSpare() }  // the user may be about to log in
            done()
        }
    }

    func dropSpare() { spare = nil }

    /// Forgets earlier answers, and repeats the running call once it is five seconds old: it may hang on a lost network.
    func askAgain() {
        dropSpare()
        isShared = false
        guard let alarm = deadline else { return }
        alarm.cancel()
        deadline = after(Self.hangsAfter - abs(calledOn.timeIntervalSinceNow)) { self.call() }
    }

    /// With `since`, the answer of any call after so many others is fresh enough.
    func fetch(since: Int? = nil) async throws -> String? {
        if let since, isShared, newest.call > since { return newest.token }
        let spare = spare
        dropSpare()
        guard let spare, abs(spare.started.timeIntervalSinceNow) < Self.keepSpare else { return try await ask() }
        _ = try await spare.call.value
        return newest.token
    }

    func close() {
        cancelCalls(before: calls + 1)
        endWaits(CancellationError())
    }

    private func ask() async throws -> String? {
        guard exist else { return nil }
        let (answered, out) = AsyncThrowingStream.makeStream(of: Never.self)
        waiting.append(out)
        if deadline == nil { call() }
        for try await _ in answered {}
        try Task.checkCancellation()
        return newest.token
    }

    private func call() {
        calls += 1
        calledOn = Date()
        let number = calls
        deadline?.cancel()
        deadline = after(Self.patience) { self.failed(number, "the token function has not returned in time") }
        // The oldest call may be showing a login. The others end here, so that calls that hang do not pile up.
        for later in running.keys.sorted().dropFirst() { running.removeValue(forKey: later)?.cancel() }
        running[number] = Task { [function] in
            do {
                let token = try await function?()
                if !Task.isCancelled { answered(number, token == "" ? nil : token) }
            } catch {
                if !Task.isCancelled { failed(number, "the token function has failed: \(error)") }
            }
            running[number] = nil
        }
    }

    private func answered(_ number: Int, _ token: String?) {
        cancelCalls(before: number)
        if newest.call > 0 && token != newest.token { isSteady = false }
        newest = (number, token)
        isShared = true
        endWaits(nil)  // They go on only after this job, so `look` is first.
        look(token)
    }

    private func failed(_ number: Int, _ message: String) {
        guard number == calls else { return }
        isSteady = false
        endWaits(TidewireError(.connection, message))
    }

    /// The answer of a cancelled call is ignored.
    private func cancelCalls(before number: Int) {
        for earlier in running.keys where earlier < number { running.removeValue(forKey: earlier)?.cancel() }
    }

    private func endWaits(_ error: (any Error)?) {
        deadline?.cancel()
        deadline = nil
        for out in waiting { out.finish(throwing: error) }
        waiting = []
    }
}
