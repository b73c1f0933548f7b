import Foundation

/// Where all clients do their work, away from the main thread.
@globalActor
actor Engine {
    static let shared = Engine()

    typealias Job = @Engine @Sendable () -> Void

    private static let jobs = start()

    private static func start() -> AsyncStream<Job>.Continuation {
        let (stream, jobs) = AsyncStream.makeStream(of: Job.self)
        Task.detached { await run(stream) }
        return jobs
    }

    @Engine private static func run(_ jobs: AsyncStream<Job>) async {
        for await job in jobs { job() }
    }

    /// Runs jobs in the order of the calls, which tasks do not promise.
    static func post(_ job: @escaping Job) { jobs.yield(job) }

    /// Posts a job, and waits until that has called its argument.
    static func wait(for job: @escaping @Engine @Sendable (_ done: @escaping Job) -> Void) async {
        await withCheckedContinuation { waiting in post { job { waiting.resume() } } }
    }

    /// Posts a job, and returns what that passes to its argument.
    static func answer<T: Sendable>(
        of job: @escaping @Engine @Sendable (_ done: @escaping @Engine @Sendable (T) -> Void) -> Void
    ) async -> T {
        await withCheckedContinuation { waiting in post { job { waiting.resume(returning: $0) } } }
    }
}

/// Runs a job after a time, unless it is cancelled before.
typealias Alarm = Task<Void, Never>

@Engine @discardableResult
func after(_ seconds: TimeInterval, _ job: @escaping Engine.Job) -> Alarm {
    Task {
        await delay(seconds)
        if !Task.isCancelled { job() }
    }
}

/// Returns after a time, or when the task is cancelled.
func delay(_ seconds: TimeInterval) async { try? await Task.sleep(nanoseconds: UInt64(max(0, seconds) * 1e9)) }

/// Waits that double. Each is up to a quarter longer by chance, so that clients do not all come back at once.
struct Backoff {
    private let range: ClosedRange<TimeInterval>
    private var last: TimeInterval = 0

    init(from least: TimeInterval, to most: TimeInterval) { range = least...most }

    mutating func next() -> TimeInterval {
        last = min(max(2 * last, range.lowerBound), range.upperBound)
        return last * .random(in: 1...1.25)
    }

    mutating func reset() { last = 0 }
}

/// Returns seconds by a clock that nobody can set. It stands still while the device sleeps.
func uptime() -> TimeInterval { TimeInterval(DispatchTime.now().uptimeNanoseconds) / 1e9 }

extension Date {
    init(milliseconds: Int64) { self.init(timeIntervalSince1970: TimeInterval(milliseconds) / 1000) }

    /// The result is never before 1970, so that it can be stored whatever a node has sent.
    init(ago seconds: TimeInterval) { self = max(Date(timeIntervalSinceNow: -max(0, seconds)), Date(milliseconds: 1)) }

    var milliseconds: Int64 { Int64(timeIntervalSince1970 * 1000) }
}

/// Lets tasks wait for conditions, which they check again at each signal.
@Engine
final class Changes {
    private let listeners = Listeners<Void>()

    func signal() { listeners.send(()) }

    /// Throws if the task is cancelled.
    func wait(until isTrue: @Engine () -> Bool) async throws {
        let (signals, out) = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
        listeners.add(out)
        defer { out.finish() }
        if !isTrue() {
            for await _ in signals where isTrue() { break }
        }
        try Task.checkCancellation()
    }
}

/// The streams that listen to something.
@Engine
final class Listeners<Element: Sendable> {
    private var all: [UUID: AsyncStream<Element>.Continuation] = [:]
    private var isFinished = false
    private var unheard: [Element] = []
    private let matters: @Sendable (Element) -> Bool

    /// What `matters` while nobody listens waits for the next listener: the last 1,000.
    nonisolated init(matters: @escaping @Sendable (Element) -> Bool = { _ in false }) { self.matters = matters }

    func add(_ out: AsyncStream<Element>.Continuation) {
        unheard.removeAll { Self.give($0, to: out) }
        guard !isFinished else { return out.finish() }
        let id = UUID()
        all[id] = out
        out.onTermination = { _ in Engine.post { self.all[id] = nil } }
    }

    var isEmpty: Bool { all.isEmpty }

    func send(_ element: Element) {
        all = all.filter { Self.give(element, to: $0.value) }  // one may have ended before it was added
        if all.isEmpty && matters(element) { unheard = unheard.suffix(999) + [element] }
    }

    private static func give(_ element: Element, to out: AsyncStream<Element>.Continuation) -> Bool {
        if case .terminated = out.yield(element) { false } else { true }
    }

    func finish() {
        isFinished = true
        for out in all.values { out.finish() }
    }
}
