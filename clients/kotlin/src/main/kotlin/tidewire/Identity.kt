package tidewire

import kotlinx.serialization.json.JsonArray
import kotlinx.serialization.json.JsonObject
import kotlinx.serialization.json.JsonPrimitive
import kotlinx.serialization.json.jsonPrimitive
import okio.ByteString.Companion.decodeBase64

private val PER_TOKEN = setOf("exp", "iat", "nbf", "jti")
private const val MAX_CLAIM_DEPTH = 8
private const val CONFLICT = -1L // This digest equals that of no value.

/**
 * Tells the users of a device apart, by the rule in "Keep users apart" of clients/README.md.
 *
 * @param user is the name that a node has given.
 * @param sub is the only claim that earlier releases store and read.
 * @param claims has a digest of each text and number in a JWT, under a name such as `user.id`.
 * @param claim is the claim from which a node takes that name, if one has said so.
 */
internal data class Identity(
    val user: String? = null,
    val sub: String? = null,
    val claims: Map<String, Long>? = null,
    val claim: String? = null,
) {
    constructor(stored: Op) : this(
        stored.text("user"),
        stored.text("sub"),
        (stored["claims"] as? JsonObject)?.run { keys.associateWith { number(it) ?: CONFLICT } },
        stored.text("claim"),
    )

    /** Nothing tells this identity from another. */
    val isBlank: Boolean get() = user == null && sub == null && claims == null

    val json: Op get() = opOf("user" to user, "sub" to sub, "claims" to claims, "claim" to claim)

    val digests: Map<String, Long> get() = claims ?: sub?.let { mapOf("sub" to digest(it)) }.orEmpty()

    // A user whom a node has named has several kept claims only if nothing says which one counts.
    val kept: List<String> get() = holding(user, listOfNotNull(claim, "sub")).take(1).ifEmpty { holding(user) }

    /** Returns false if two users differ, or a token lacks what is kept of the user whom a node has named. */
    fun matches(newer: Identity): Boolean {
        fun agree(names: List<String>) = names.filter { it in digests && it in newer.digests }.ifEmpty { null }
            ?.all { digests[it] == newer.digests[it] }
        if (user != null && newer.user != null) {
            return agree(kept + newer.kept).takeIf { holding(user, newer.kept).isEmpty() } ?: (user == newer.user)
        }
        if (kept.isNotEmpty() && newer.claims != null) return agree(kept) == true
        // An earlier release has stored only the name, so any claim may be the one that holds it.
        if (user != null && claims == null && newer.claims != null && newer.holding(user).isEmpty()) return false
        return agree(newer.kept) ?: agree(listOf(claim ?: "sub")) ?: true
    }

    /** Returns all that is known of one user. Only a token that a node has named replaces earlier claims. */
    operator fun plus(newer: Identity): Identity = when {
        newer.user != null -> Identity(newer.user, newer.sub ?: sub, newer.claims ?: claims, newer.claim ?: claim)
        user != null || newer.claims == null -> copy(sub = sub ?: newer.sub)
        else -> Identity(null, newer.sub ?: sub, newer.claims + digests, newer.claim ?: claim)
    }

    /** Merges a client's tokens. A claim that changes before a node answers may be the user's, so it matches none. */
    fun followedBy(newer: Identity): Identity {
        val both = this + newer
        if (both.user != null || newer.claims == null) return both
        val changed = newer.claims.filter { (name, value) -> both.digests[name] != value }
        return both.copy(claims = both.digests + changed.mapValues { CONFLICT })
    }

    private fun holding(name: String?, names: Collection<String> = digests.keys) =
        names.filter { name != null && digests[it] == digest(name) }
}

/** Reads [token] if it is a JWT, and a node's [answer] to it. It is not verified, because it only keeps users apart. */
internal fun identityOf(token: String?, answer: Op? = null): Identity {
    val bytes = token?.split('.')?.takeIf { it.size == 3 }?.get(1)?.decodeBase64()
    val values = bytes?.let { runCatching { valuesIn(parseOp(it.utf8()), "", MAX_CLAIM_DEPTH) }.getOrNull() }
    val claim = (answer?.get("user_claim") as? JsonArray)?.joinToString(".") { it.jsonPrimitive.content }
    val user = answer?.text("user")?.ifEmpty { null }
    return Identity(user, values?.get("sub"), values?.mapValues { digest(it.value) }, claim)
}

private fun valuesIn(claims: Op, prefix: String, depth: Int): Map<String, String> = buildMap {
    for ((key, value) in claims) {
        val name = prefix + key
        if (value is JsonObject && depth > 1) putAll(valuesIn(value, "$name.", depth - 1))
        if (value !is JsonPrimitive || value.content.isEmpty() || name in PER_TOKEN) continue
        if (value.isString || value.content.last().isDigit()) put(name, value.content)
    }
}

/** Returns a checksum, so that a store need not hold what a token says. */
private fun digest(text: String): Long = text.fold(0L) { sum, unit -> (sum * 65_599 + unit.code) % 68_719_476_731 }
