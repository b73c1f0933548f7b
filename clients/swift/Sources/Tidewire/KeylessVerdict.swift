import Foundation

/// Says what becomes of the waiting publishes that ``KeylessMove`` moves. The move's marker stores the raw value after
/// the key's tag. That of ``send`` is empty, because the marker of 0.12.0 has only the tag.
enum KeylessVerdict: String, CaseIterable {
    case send = ""
    /// The publishes have no owner, so a guest may have made them.
    case ownerless = " ownerless"
    /// The key's part has been in use, so the user may have published newer values.
    case outdated = " outdated"

    /// Returns the item of a waiting publish as that of a refused one. It returns nil if the item moves as it is,
    /// because it is to be sent, is refused already, or is corrupt.
    func refusal(of item: Data) -> Data? {
        guard self != .send, let entry = try? Op(JSON(ArraySlice(item))), let op = entry["op"], entry["code"] == nil
        else { return nil }
        let (code, reason): (TidewireError.Code, String) =
            self == .ownerless ? (.otherUser, "may be another user's") : (.expired, "a later one may have replaced it")
        let fields: JSON.Fields = [
            ("op", op.text), ("tried", entry["tried"]?.text),
            ("code", JSON.quote((entry["tried"] == nil ? code : .uncertain).rawValue)),
            ("message", JSON.quote("the publish was stored without a storeKey, and \(reason)")),
        ]
        return Data(JSON.object(fields).utf8)
    }
}
