import Foundation

/// Shows each warning once, although every reconnect brings it again.
@Engine
final class Warnings {
    private static let maxCount = 100
    private static let maxLength = 1000

    /// Without it, warnings go to standard error.
    var listener: (@Sendable (String) -> Void)?
    private var shown: Set<String> = []

    nonisolated init() {}

    func addAll(of answer: Op) {
        let texts = (try? answer["warnings"]?.elements()) ?? []
        for text in texts.compactMap(\.string) { add(text, about: answer.subject) }
    }

    func add(_ text: String, about subject: Subject?) {
        let short = String(String.UnicodeScalarView(text.unicodeScalars.prefix(Self.maxLength)))
        guard shown.count <= Self.maxCount, shown.insert(short).inserted else { return }
        guard shown.count <= Self.maxCount else { return show("Further warnings are not shown.") }
        show(subject.map { "\($0.text): \(short)" } ?? short)
    }

    private func show(_ text: String) {
        // A warning may quote a key, which must not control a terminal or start a line of a log.
        let line = text.components(separatedBy: .controlCharacters).joined(separator: " ")
        if let listener { return listener(line) }
        try? FileHandle.standardError.write(contentsOf: Data("tidewire: \(line)\n".utf8))
    }
}
