package tidewire

import kotlinx.serialization.json.JsonObject
import kotlinx.serialization.json.JsonPrimitive
import okio.ByteString.Companion.decodeBase64

private val USUAL_ID =
    Regex("id|(.*[./:-])?(sub|uid|oid|user|user[._-]?id|nameid|nameidentifier)", RegexOption.IGNORE_CASE)
private val PER_TOKEN = setOf("exp", "iat", "nbf", "jti")
private const val MAX_CLAIM_DEPTH = 8
private const val CONFLICT = -1L // This digest equals that of no value.

/**
 * Tells the users of a device apart, by the rule in "Keep users apart" of clients/README.md.
 *
 * @param user is the name that a node has given.
 * @param sub is the only claim that earlier releases store and read.
 * @param claims has a digest of each text and number in a JWT, under a name such as `user.id`.
 */
internal data class Identity(val user: String? = null, val sub: String? = null, val claims: Map<String, Long>? = null) {
    constructor(stored: Op) : this(
        stored.text("user"),
        stored.text("sub"),
        (stored["claims"] as? JsonObject)?.run { keys.associateWith { number(it) ?: CONFLICT } },
    )

    val isKnown: Boolean get() = user != null || usualClaims.isNotEmpty()

    /** Nothing tells this identity from another. */
    val isBlank: Boolean get() = !isKnown && claims == null

    val json: Op get() = opOf("user" to user, "sub" to sub, "claims" to claims)

    /** This copy has only the claims that are likely to identify the user, because each stored publish repeats it. */
    val brief: Identity get() = copy(claims = claims?.filterKeys((userClaims + usualClaims)::contains))

    private val digests get() = claims ?: sub?.let { mapOf("sub" to digest(it)) }.orEmpty()

    // These claims hold the name which a node has given, so the cluster's user claim is one of them.
    private val userClaims get() = user?.let(::digest).let { name -> digests.filterValues { it == name }.keys }

    private val usualClaims get() = digests.keys.filter(USUAL_ID::matches)

    /** Returns false if the two differ, or if a token does not show that it belongs to the user whom a node named. */
    fun matches(newer: Identity): Boolean {
        val names = userClaims
        if (user != null && newer.user != null) {
            if (newer.userClaims.any(names::contains)) return user == newer.user
            return hasNameOf(newer) ?: newer.hasNameOf(this) ?: (user == newer.user)
        }
        if (user != null && newer.claims != null) {
            if (names.isNotEmpty()) return names.any(newer.claims::containsKey) && agrees(names, newer)
            if (claims == null && !newer.hasEarlierName(user, sub)) return false
        }
        return hasNameOf(newer) ?: agrees(usualClaims, newer)
    }

    /** Returns all that is known of one user. Only a token that a node has named replaces earlier claims. */
    operator fun plus(newer: Identity): Identity = when {
        newer.user != null -> Identity(newer.user, newer.sub ?: sub, newer.claims ?: claims)
        user != null || newer.claims == null -> copy(sub = sub ?: newer.sub)
        else -> Identity(null, newer.sub ?: sub, newer.claims + digests)
    }

    /**
     * Works like [plus], for the tokens of one client. A claim that changes before a node has named the user may turn
     * out to be the user claim, so it matches nobody from then on.
     */
    fun followedBy(newer: Identity): Identity {
        val both = this + newer
        if (both.user != null || newer.claims == null) return both
        val changed = newer.claims.filter { (name, value) -> both.digests[name] != value }
        return both.copy(claims = both.digests + changed.mapValues { CONFLICT })
    }

    /**
     * Returns whether this token has the name of an owner whose claims an earlier release has not recorded. An integer
     * may be in any claim by chance, so the usual claims decide if there are any and the owner has no `sub`.
     */
    private fun hasEarlierName(name: String, ownersSub: String?): Boolean {
        val onlyUsual = ownersSub == null && name.all { it in '0'..'9' } && usualClaims.isNotEmpty()
        return (if (onlyUsual) usualClaims else digests.keys).any { digests[it] == digest(name) }
    }

    /** Returns whether none of these claims has two values. */
    private fun agrees(names: Collection<String>, other: Identity) =
        names.all { it !in digests || it !in other.digests || digests[it] == other.digests[it] }

    /** Returns whether this identity has the name of [named] in the same claims, or null if it lacks one of them. */
    private fun hasNameOf(named: Identity): Boolean? {
        val names = named.userClaims
        if (!agrees(names, named)) return false
        return true.takeIf { names.isNotEmpty() && digests.keys.containsAll(names) }
    }
}

/** Reads [token] if it is a JWT. It is not verified, because it only keeps the users of one device apart. */
internal fun identityOf(token: String?, user: String? = null): Identity {
    val bytes = token?.split('.')?.takeIf { it.size == 3 }?.get(1)?.decodeBase64()
    val values = bytes?.let { runCatching { valuesIn(parseOp(it.utf8()), "", MAX_CLAIM_DEPTH) }.getOrNull() }
    return Identity(user?.ifEmpty { null }, values?.get("sub"), values?.mapValues { digest(it.value) })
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
