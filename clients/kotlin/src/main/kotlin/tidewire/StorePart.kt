package tidewire

internal const val NEEDS_KEY = "a store needs a storeKey when users log in: pass the user's id"

private val TAGGED = Regex("^(?:list-)?(u[0-9a-f]{16})")

/** Returns the tag of the [StorePart] to which a name in the app's store belongs. */
internal fun tagOf(name: String): String = TAGGED.find(name)?.groupValues?.get(1).orEmpty()

/**
 * Gives the items of one [key] their own names in the app's [store], by adding a tag. A list's name still begins with
 * `list-`, because a store may evict those. The part without a key has the names of the releases up to 0.11.0.
 */
internal class StorePart(val store: Store, val key: String?) : Store {
    /** The tag has the 64-bit FNV-1a hash of the key, because a key can be too long for a file's name. */
    val tag: String = key?.toByteArray()
        ?.fold(0xcbf29ce484222325u) { hash, byte -> (hash xor byte.toUByte().toULong()) * 0x100000001b3u }
        ?.let { "u" + it.toString(16).padStart(16, '0') }.orEmpty()

    fun tagged(name: String): String = if (name.startsWith(LIST)) LIST + tag + name.removePrefix(LIST) else tag + name

    override fun names(): List<String> = store.names().filter { tagOf(it) == tag }.map { it.replaceFirst(tag, "") }

    override fun read(name: String): String? = store.read(tagged(name))

    override fun write(name: String, text: String): Unit = store.write(tagged(name), text)

    override fun delete(name: String): Unit = store.delete(tagged(name))
}
