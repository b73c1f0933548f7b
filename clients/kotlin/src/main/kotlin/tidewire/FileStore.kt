package tidewire

import java.io.File
import java.io.IOException

/**
 * Keeps each item as a file in a directory of its own. Put that directory under `noBackupFilesDir`.
 *
 * @param maxBytes limits the size of each key's cached lists. Beyond it, lists that are rarely used are evicted first.
 */
public class FileStore(private val folder: File, private val maxBytes: Long = 50L shl 20) : Store {
    // All writes for one key use the same temporary file, so killed processes leave at most one behind. Another key has
    // another one, because its client may write at the same time.
    private fun draftFor(name: String) = File(folder, tagOf(name) + "text.new")

    /** Returns the names of the list items that have the same key as the item [name]. */
    private fun listsBeside(name: String) = names().filter { it.startsWith(LIST) && tagOf(it) == tagOf(name) }

    override fun names(): List<String> {
        if (!folder.exists()) return emptyList()
        return folder.list()?.filter { '.' !in it } ?: throw IOException("cannot read $folder")
    }

    override fun read(name: String): String? {
        val file = File(folder, name).takeIf { it.exists() } ?: return null
        if (name.startsWith(LIST) && listOfItem(name) == name) file.setLastModified(System.currentTimeMillis())
        return file.readText()
    }

    override fun write(name: String, text: String) {
        replace(name, text.toByteArray())
        if (name.startsWith(LIST)) trim(name)
    }

    /**
     * Throws a [CacheFullException] instead of evicting lists, so that the client can choose: only the client knows
     * which lists are open.
     */
    internal fun writeIfFits(name: String, text: String) {
        val bytes = text.toByteArray()
        if (name.startsWith(LIST) && !name.endsWith(USAGE_SUFFIX)) checkFits(name, bytes.size)
        replace(name, bytes)
    }

    private fun replace(name: String, bytes: ByteArray) {
        folder.mkdirs()
        val next = draftFor(name)
        next.outputStream().use {
            it.write(bytes)
            it.fd.sync()
        }
        // Windows cannot rename over an existing file, and Android 5 has no Files.move.
        val file = File(folder, name)
        val isRenamed = next.renameTo(file) || (File.separatorChar == '\\' && file.delete() && next.renameTo(file))
        if (!isRenamed) throw IOException("cannot replace $file")
    }

    override fun delete(name: String) {
        draftFor(name).delete() // A leftover temporary file may hold the same data.
        val file = File(folder, name)
        if (!file.delete() && file.exists()) throw IOException("cannot delete $file")
    }

    /** Keeps the lists with the highest eviction scores that fit, and deletes all items of the others. */
    private fun trim(name: String) {
        val files = listsBeside(name).sorted().map { File(folder, it) }
        if (files.sumOf { it.length() } <= maxBytes) return
        val lists = files.groupBy { listOfItem(it.name) }.values.map { it to evictionScore(it) }
        var room = maxBytes
        for ((items, _) in lists.sortedByDescending { it.second }) {
            val size = items.sumOf { it.length() }
            if (size > room) items.forEach { it.delete() } else room -= size
        }
    }

    /**
     * A list that is new, or that the app has encrypted, has no readable usage item. It is scored by the time of its
     * files, like a list without a filter.
     */
    private fun evictionScore(items: List<File>): Long {
        val usage = items.find { it.name.endsWith(USAGE_SUFFIX) }?.readText()?.let(ListUsage::parse)
        return if (usage == null) items.maxOf { it.lastModified() } + DAY_MS else usage.usedAt + usage.bonusMs
    }

    private fun checkFits(name: String, size: Int) {
        // A new base layer replaces all layers of its list, so those do not count.
        val kept = listsBeside(name).filter { it != name && listOfItem(it) != name }
        if (size + kept.sumOf { File(folder, it).length() } > maxBytes) throw CacheFullException(size > maxBytes)
    }
}

/** The cached lists would exceed their size limit. With [isTooLarge], evicting other lists would not help. */
internal class CacheFullException(val isTooLarge: Boolean) : IOException("the lists need more than maxBytes")
