// The rules of publishes that no scenario can show, because they depend on sizes and times.
import Foundation

@testable import Tidewire

@Engine
enum Publishes {
    static func theWindowFollowsTheLink() {
        var window = SendWindow()
        window.acked(size: 1000, roundTrip: 0.01)
        precondition(window.bytes == 2048, "a window that keeps nothing waiting has grown to \(window.bytes)")
        window.isLimiting = true
        window.acked(size: 1000, roundTrip: 0.3)
        precondition(window.bytes == 3048, "a quick answer makes it \(window.bytes)")
        window.acked(size: 1 << 20, roundTrip: 0.01)
        precondition(window.bytes == 256 << 10, "its upper limit is \(window.bytes)")
        window.acked(size: 1000, roundTrip: 0.31)
        precondition(window.bytes == 128 << 10, "a late answer makes it \(window.bytes)")
        for _ in 0..<9 { window.acked(size: 1000, roundTrip: 1) }
        precondition(window.bytes == 2048, "its lower limit is \(window.bytes)")
    }

    static func allSubjectsShareTheWindow() throws {
        let pipelining = Pipelining(isOffered: true, maxFrameBytes: 1 << 20)
        let text = String(repeating: "x", count: 600)
        var entries = try ["b0", "a0", "a1", "a2", "a3", "a4", "a5", "c0"].map { mid in
            let op = #"{"op":{"subject":"/t/\#(mid.prefix(1))","mid":"\#(mid)","text":"\#(text)"}}"#
            return try OutboxEntry(stored: Data(op.utf8), key: OutboxEntry.Key(number: 1))
        }
        var sent: [String] = []
        func expect(_ mids: [String], afterAckOf mid: String?, roundTrip: TimeInterval = 0.01) {
            if let i = entries.firstIndex(where: { $0.mid == mid }) {
                pipelining.answered(entries.remove(at: i), isAcked: true, roundTrip: roundTrip)
            }
            let before = sent.count
            pipelining.select(from: entries) { entry in
                sent.append(entry.mid)
                (entry.stage, entry.opID) = (.sent, sent.count)
                pipelining.sent(entry)
            }
            precondition(Array(sent[before...]) == mids, "after \(before) publishes it does not send \(mids): \(sent)")
        }
        expect(["b0", "a0", "c0"], afterAckOf: nil)
        expect(["a1"], afterAckOf: "a0")
        expect(["a2", "a3"], afterAckOf: "a1")
        expect([], afterAckOf: "a2", roundTrip: 1)
        expect(["a4"], afterAckOf: "a3", roundTrip: 1)
    }
}
