package tidewire

/**
 * Says what becomes of the waiting publishes that were stored without a key, when they move to one.
 *
 * @property suffix follows the key's tag in the move's marker. The marker of 0.12.0 has only the tag.
 */
internal enum class KeylessVerdict(val suffix: String) {
    Send(""),

    /** The publishes have no owner, so a guest may have made them. */
    Ownerless(" ownerless"),

    /** The key's part has been in use, so the user may have published newer values. */
    Outdated(" outdated"),
    ;

    /**
     * Returns the text of a waiting publish as that of a refused one. It returns null if the item moves as it is,
     * because it is to be sent, is refused already, or is corrupt.
     */
    fun refusalOf(text: String): String? {
        val (code, reason) = when (this) {
            Send -> return null
            Ownerless -> "other_user" to "may be another user's"
            Outdated -> "expired" to "a later one may have replaced it"
        }
        val entry = OutboxEntry.parse(text)?.takeIf { it.refusal == null } ?: return null
        entry.refuseAtOnce(code, "the publish was stored without a storeKey, and $reason")
        return entry.text(hasMessage = true)
    }
}
