// What the driver prints. Fields are JSON texts by name.
import Foundation
import Tidewire

typealias Fields = [String: String]

private let printing = NSLock()

func say(_ name: String, _ what: String, _ fields: Fields = [:]) {
    let line = object(["name": quote(name), "what": quote(what), "fields": object(fields)]) + "\n"
    printing.withLock { try? FileHandle.standardOutput.write(contentsOf: Data(line.utf8)) }
}

func quote(_ text: String?) -> String { String(decoding: (try? JSONEncoder().encode(text)) ?? Data(), as: UTF8.self) }
func array(_ texts: [String]) -> String { "[\(texts.joined(separator: ","))]" }
private func object(_ fields: Fields) -> String { "{\(fields.map { "\"\($0)\":\($1)" }.joined(separator: ","))}" }

private func text(of position: Position?) -> String {
    position.map { "\([$0.partition, $0.epoch, $0.seqno])" } ?? "null"
}
private func text(of date: Date?) -> String {
    date.map { "\(Int64(($0.timeIntervalSince1970 * 1000).rounded()))" } ?? "null"
}

private func text(of value: Value) -> String {
    switch value {
    case .json(let data): String(decoding: data.filter { $0 != 10 }, as: UTF8.self)
    case .text(let text): quote(text)
    case .bytes(let data): object(["b64": quote(data.base64EncodedString())])
    case .null: "null"
    }
}

func fields(of error: any Error) -> Fields {
    let ours = error as? TidewireError
    var fields = [
        "code": quote(ours?.code.rawValue), "message": quote(ours?.message ?? "\(error)"), "mid": quote(ours?.mid),
    ]
    fields["subject"] = ours?.subject.map(quote)
    fields["data"] = ours?.value.map(text(of:))
    return fields
}

func fields(of pending: [Pending]) -> Fields {
    let letters = pending.map {
        object([
            "mid": quote($0.mid), "subject": quote($0.subject), "data": text(of: $0.value), "stored": "true",
            "state": quote($0.state?.rawValue),
        ])
    }
    return ["subjects": array(pending.map { quote($0.subject) }), "letters": array(letters)]
}

func fields(of refused: [Refused]) -> Fields {
    let letters = refused.map {
        object([
            "mid": quote($0.mid), "subject": quote($0.subject), "data": text(of: $0.value),
            "code": quote($0.code.rawValue),
        ])
    }
    return ["letters": array(letters)]
}

func fields(of acked: Acked) -> Fields {
    [
        "mid": quote(acked.mid), "partition": "\(acked.partition)", "offset": "\(acked.offset)",
        "pos": text(of: acked.position), "duplicate": "\(acked.isDuplicate)",
    ]
}

func fields(of m: Message) -> Fields {
    [
        "subject": quote(m.subject), "pos": text(of: m.position), "ts": text(of: m.timestamp),
        "data": text(of: m.value),
        "null": "\(m.isNull)", "left": "\(m.isLeft)", "headers": object(m.headers.mapValues(text(of:))),
    ]
}

func fields(of s: Snapshot, isBrief: Bool) -> Fields {
    let records = isBrief ? s.records.max { $0.timestamp < $1.timestamp }.map { [$0] } ?? [] : s.records
    return [
        "records": array(records.map { object(fields(of: $0)) }), "live": "\(s.isLive)", "more": "\(s.hasMore)",
        "as_of": text(of: s.asOf), "error": quote(s.error?.code.rawValue), "count": "\(s.records.count)",
    ]
}

func fields(of page: Earlier) -> Fields {
    [
        "values": array(page.records.map { text(of: $0.value) }), "more": "\(page.hasMore)",
        "limited": quote(page.limited),
    ]
}

func progress(of records: Records) async -> Fields {
    let (hasEarlier, limited) = await (records.hasEarlier, records.lastLimited)
    return ["has_earlier": hasEarlier.map { "\($0)" } ?? "null", "last_limited": quote(limited)]
}

/// Returns the values of a list's latest snapshot.
func values(of list: LiveList?) async -> Fields {
    let latest = await list?.first { _ in true }
    return ["values": array(latest?.records.map { text(of: $0.value) } ?? [])]
}

func report(_ name: String, _ result: Result<Message, some Error>, mid: String?) {
    switch result {
    case .success(let reply): say(name, "replied", fields(of: reply).merging(["mid": quote(mid)]) { $1 })
    case .failure(let error): say(name, "refused", fields(of: error))
    }
}

func report(_ name: String, _ event: Event, _ progress: Fields) {
    let (what, more): (String, Fields) =
        switch event.kind {
        case .message(let message): ("msg", fields(of: message))
        case .live: ("live", [:])
        case .recovered: ("recovered", [:])
        case .gap(let reason): ("gap", ["reason": quote(reason)])
        }
    say(name, what, more.merging(progress) { $1 }.merging(["at": event.cursor.description]) { $1 })
}
