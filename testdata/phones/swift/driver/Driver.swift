// Plays an app for the tests: see testdata/phones/README.md.
import Foundation
import Tidewire

struct Command: Decodable {
    struct Options: Decodable {
        var nodes, tokens: [String]?
        var ca, filter, order, text, b64, mid, ack, tokenFile, list, replies, after, key: String?
        var storeBytes, backoffMs, conflateMs, expiresMs, replyMs, limit, history, last, since, sinceMs: Int?
        var resume: [[Int64]]?
        var left, deaf, faulty, brief, wait, latest: Bool?
        var faults: Faults?
    }

    let `do`, name, subject: String
    let options: Options
}

/// A command with options of its own.
struct With<Options: Decodable>: Decodable {
    let name: String
    let options: Options
}

@main @MainActor
final class Driver {
    private var client: Tidewire!
    private var faulty: FaultyStore?
    private var tokens: [String] = []
    private var lists: [String: LiveList] = [:]
    private var streams: [String: Records] = [:]
    private var keys: [String: Hold] = [:]
    private var handles: [String: KeepConnected] = [:]
    private var loops: [String: Task<Void, Never>] = [:]
    private var others: [Task<Void, Never>] = []  // they end when the client is closed
    private var holds: [String: (stream: AsyncStream<Never>, continuation: AsyncStream<Never>.Continuation)] = [:]

    static func main() async throws {
        signal(SIGPIPE, SIG_IGN)
        let lines = AsyncStream { out in
            Thread.detachNewThread {
                while let line = readLine() { out.yield(Data(line.utf8)) }
                out.finish()
            }
        }
        let (driver, decoder) = (Driver(), JSONDecoder())
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        for await line in lines {
            let command = try JSONSerialization.jsonObject(with: line) as? [String: Any] ?? [:]
            switch command["do"] as? String {
            case "store": driver.faulty?.obey(try JSONDecoder().decode(With<Faults>.self, from: line).options)
            case "escape": escape(try JSONDecoder().decode(With<Escape>.self, from: line))
            default:
                let raw = command["options"] as? [String: Any] ?? [:]
                try await driver.obey(decoder.decode(Command.self, from: line), raw)
            }
            say("driver", "done")
        }
    }

    private static func escape(_ command: With<Escape>) {
        do {
            say(command.name, "escaped", ["text": quote(try command.options.text())])
        } catch {
            say(command.name, "escaped", ["error": quote("\(error)")])
        }
    }

    private func obey(_ command: Command, _ raw: [String: Any]) async throws {
        let (name, subject, o) = (command.name, command.subject, command.options)
        let conflate = TimeInterval(o.conflateMs ?? 0) / 1000
        switch command.do {
        case "client":
            do {
                try connect(o, directory: raw["store"] as? String)
            } catch {
                say("client", "refused", fields(of: error))
            }
        case "errors": listen()
        case "list":
            let order = Order(rawValue: o.order ?? "") ?? .key
            let list = client.list(
                subject, filter: o.filter, order: order, limit: o.limit, conflate: conflate,
                store: raw["store"] as? Bool ?? true)
            lists[name] = list
            await start(name) { started in
                var snapshots = list.makeAsyncIterator()
                started()
                while let snapshot = await snapshots.next() {
                    say(name, "snapshot", fields(of: snapshot, isBrief: o.brief == true))
                }
            }
        case "more":
            Task { [list = lists[name]] in
                await list?.more()
                say(name, "paged", o.latest == true ? await values(of: list) : [:])
            }
        case "sub":
            let resume = o.resume.flatMap { Cursor("\($0)") }
            let all = client.records(
                subject, history: o.history ?? 0, resume: resume, filter: o.filter, left: o.left == true,
                conflate: conflate)
            let fromDate = o.since.map { all.since(Date(timeIntervalSince1970: TimeInterval($0) / 1000)) }
            let recent = o.sinceMs.map { all.since(secondsAgo: TimeInterval($0) / 1000) }
            let newest = o.last.map { client.records(subject, last: $0, resume: resume, conflate: conflate) }
            let records = fromDate ?? recent ?? newest ?? all
            streams[name] = records
            await start(name) { started in
                var events = records.makeAsyncIterator()
                started()
                while let event = try await events.next() {
                    if let hold = await self.holds[name] { for await _ in hold.stream {} }
                    report(name, event, await progress(of: records))
                }
            }
        case "earlier":
            guard let records = streams[subject] else { return }
            others.append(
                Task {
                    do {
                        let page = try await records.earlier(limit: o.limit ?? 0)
                        say(name, "returned", fields(of: page).merging(await progress(of: records)) { $1 })
                    } catch {
                        say(name, "refused", fields(of: error))
                    }
                })
        case "hold": holds[name] = AsyncStream.makeStream()
        case "release": holds.removeValue(forKey: name)?.continuation.finish()
        case "unsub":
            loops[name]?.cancel()
            await loops.removeValue(forKey: name)?.value
        case "pub":
            try publish(name, subject, o, raw)
            // This call waits for the store as `pending` does, but copies no publishes, which is slow in a full outbox.
            _ = await client.withdraw(UUID().uuidString)
        case "request":
            try request(name, subject, o, raw)
            _ = await pending()
        case "listen":
            let replies = client.replies
            await start(name, saysClosed: false) { started in
                var all = replies.makeAsyncIterator()
                started()
                while let reply = await all.next() { report(name, reply.result, mid: reply.request.mid) }
            }
        case "holds":
            let hold = try client.hold(subject, value: value(o, raw))
            keys[name] = hold
            others.append(
                Task { [states = hold.states] in
                    for await state in states {
                        say(
                            name, "held", ["subject": quote(state.subject), "error": quote(state.error?.code.rawValue)])
                    }
                })
            _ = await pending()
        case "sets":
            try keys[name]?.set(value: value(o, raw))
            _ = await pending()
        case "drops":
            keys[name] = nil  // the end of the object lets go
            _ = await pending()
        case "pending": say(name, "pending", fields(of: await pending()))
        case "refused":
            for await all in client.refused.prefix(1) { say(name, "refusals", fields(of: all)) }
        case "withdraw": say(name, "withdrawn", ["ok": "\(await client.withdraw(o.mid ?? ""))"])
        // A failure of these two is among the client's errors.
        case "dismiss": try? await client.dismiss(o.mid ?? "")
        case "forget": try? await lists[name]?.forget()
        case "written": say(name, "written", faulty?.written ?? [:])
        case "logout":
            let isDone = (try? await client.logout()) != nil
            await join()
            say(name, "logged_out", ["ok": "\(isDone)"])
        case "pause": await finish(name, client.pause(), waits: o.wait != false)
        case "keep":
            handles[name]?.release()
            handles[name] = client.keepConnected()
        case "unkeep": await finish(name, handles[name]?.release(), waits: o.wait != false)
        case "network": client.networkChanged()
        case "resume": client.resume()
        default:
            await client.close()
            await join()
        }
    }

    private func finish(_ name: String, _ call: Task<Void, Never>?, waits: Bool) async {
        guard !waits else { return await call?.value ?? () }
        others.append(
            Task {
                await call?.value
                say(name, "ended")
            })
    }

    private func join() async {
        for task in loops.values + others { await task.value }
        (loops, others, streams) = ([:], [], [:])
    }

    private func connect(_ o: Command.Options, directory: String?) throws {
        #if os(Linux)
            let transport = LinuxTransport(ca: o.ca)
        #else
            let transport = URLSessionTransport()
        #endif
        tokens = o.tokens ?? []
        let token: @Sendable () async throws -> String? = { try await self.nextToken(file: o.tokenFile) }
        let files = directory.map { FileStore(URL(fileURLWithPath: $0), maxBytes: o.storeBytes ?? 0) }
        faulty = o.faulty == true ? files.map(FaultyStore.init) : nil
        faulty?.obey(o.faults ?? Faults())
        client = try Tidewire(
            o.nodes ?? [], store: faulty ?? files, storeKey: o.key,
            transport: transport, inOrder: true, maxBackoff: TimeInterval(o.backoffMs ?? 0) / 1000,
            replies: o.replies, token: tokens.isEmpty && o.tokenFile == nil ? nil : token)
        client.onWarning { say("warnings", "next", ["text": quote($0)]) }
        if o.deaf != true { listen() }
    }

    private func listen() {
        let errors = client.errors
        others.append(Task { for await error in errors { say("client", "error", fields(of: error)) } })
    }

    private func nextToken(file: String?) async throws -> String? {
        let written = try file.map { try String(contentsOfFile: $0, encoding: .utf8) }
        let token = written?.trimmingCharacters(in: .newlines) ?? (tokens.count > 1 ? tokens.removeFirst() : tokens[0])
        if token == "throw" { throw CancellationError() }  // easily taken for the client's own
        if token == "hang" {
            say("token", "hangs")
            await withUnsafeContinuation { (_: UnsafeContinuation<Void, Never>) in }  // It ignores cancellation.
        }
        guard token.hasPrefix("slow:") else { return token.isEmpty ? nil : token }
        try await Task.sleep(nanoseconds: 1_000_000_000)
        return String(token.dropFirst(5))
    }

    private func pending() async -> [Pending] {
        for await all in client.pending { return all }
        return []
    }

    /// Returns when a loop has subscribed, so that commands take effect in their order.
    private func start(
        _ name: String, saysClosed: Bool = true,
        _ loop: @escaping @Sendable (_ started: () -> Void) async throws -> Void
    ) async {
        await withCheckedContinuation { waiting in
            loops[name] = Task.detached {
                do {
                    try await loop { waiting.resume() }
                    if saysClosed { say(name, "closed") }
                } catch {
                    say(name, "denied", fields(of: error))
                }
            }
        }
    }

    private func value(_ o: Command.Options, _ raw: [String: Any]) throws -> Value {
        let json = try raw["data"].map { try JSONSerialization.data(withJSONObject: $0, options: .fragmentsAllowed) }
        let bytes = o.b64.flatMap { Data(base64Encoded: $0) }
        return json.map(Value.json) ?? o.text.map(Value.text) ?? bytes.map(Value.bytes) ?? .null
    }

    private func request(_ name: String, _ subject: String, _ o: Command.Options, _ raw: [String: Any]) throws {
        var options = RequestOptions(
            headers: raw["headers"] as? [String: String] ?? [:], mid: o.mid,
            expires: o.expiresMs.map { TimeInterval($0) / 1000 })
        if let ms = o.replyMs { options.replyWithin = TimeInterval(ms) / 1000 }
        options.after = o.after
        let answer = client.enqueueRequest(subject, value: try value(o, raw), options: options)
        loops[name] = Task.detached {
            let result = await withTaskCancellationHandler {
                await answer.result
            } onCancel: {
                answer.cancel()
            }
            if Task.isCancelled { say(name, "closed") } else { report(name, result, mid: o.mid) }
        }
    }

    private func publish(_ name: String, _ subject: String, _ o: Command.Options, _ raw: [String: Any]) throws {
        let list = o.list.flatMap { lists[$0] }
        let enqueue = list?.enqueue ?? client.enqueue
        let answer = enqueue(
            subject, try value(o, raw),
            PublishOptions(
                headers: raw["headers"] as? [String: String] ?? [:], mid: o.mid,
                ack: Ack(rawValue: o.ack ?? "") ?? .kafka, expires: o.expiresMs.map { TimeInterval($0) / 1000 }))
        others.append(
            Task {
                switch await answer.result {
                case .success(let acked):
                    let latest = o.latest == true ? await values(of: list) : [:]
                    say(name, "acked", fields(of: acked).merging(latest) { $1 })
                case .failure(let error): say(name, "refused", fields(of: error))
                }
            })
    }
}
