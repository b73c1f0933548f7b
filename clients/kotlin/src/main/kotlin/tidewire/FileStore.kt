package tidewire

import java.io.File
import java.io.IOException

/**
 * A store in a directory of its own. Put that under `noBackupFilesDir`.
 *
 * @param maxBytes what the lists may take together. Beyond that, those that are worth least are dropped.
 */
public class FileStore(private val folder: File, private val maxBytes: Long = 50L shl 20) : Store {
    // One name for all, so that killed processes leave one such file at most.
    private val next = File(folder, "text.new")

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
        if (name.startsWith(LIST)) trim()
    }

    /** Throws a [NoRoomException] instead of dropping lists, for a client that knows which of them are open. */
    internal fun writeIfFits(name: String, text: String) {
        val bytes = text.toByteArray()
        if (name.startsWith(LIST) && !name.endsWith(USAGE_SUFFIX)) checkFits(name, bytes.size)
        replace(name, bytes)
    }

    private fun replace(name: String, bytes: ByteArray) {
        folder.mkdirs()
        next.outputStream().use {
            it.write(bytes)
            it.fd.sync()
        }
        // Only Windows does not rename over a file, and Android 5 has no Files.move.
        val file = File(folder, name)
        val isRenamed = next.renameTo(file) || (File.separatorChar == '\\' && file.delete() && next.renameTo(file))
        if (!isRenamed) throw IOException("cannot replace $file")
    }

    override fun delete(name: String) {
        next.delete() // it may have the same text
        val file = File(folder, name)
        if (!file.delete() && file.exists()) throw IOException("cannot delete $file")
    }

    /** Keeps the most valuable lists that fit, each with all its entries. */
    private fun trim() {
        val files = names().filter { it.startsWith(LIST) }.sorted().map { File(folder, it) }
        if (files.sumOf { it.length() } <= maxBytes) return
        val lists = files.groupBy { listOfItem(it.name) }.values.map { it to evictionScore(it) }
        var room = maxBytes
        for ((items, _) in lists.sortedByDescending { it.second }) {
            val size = items.sumOf { it.length() }
            if (size > room) items.forEach { it.delete() } else room -= size
        }
    }

    /** A list that is new, or that the app has encrypted, has no card to read. It counts as one without a filter. */
    private fun evictionScore(items: List<File>): Long {
        val usage = items.find { it.name.endsWith(USAGE_SUFFIX) }?.readText()?.let(ListUsage::parse)
        return if (usage == null) items.maxOf { it.lastModified() } + DAY_MS else usage.usedAt + usage.bonusMs
    }

    private fun checkFits(name: String, size: Int) {
        // A list's lowest layer replaces the others.
        val kept = names().filter { it.startsWith(LIST) && it != name && listOfItem(it) != name }
        if (size + kept.sumOf { File(folder, it).length() } > maxBytes) throw CacheFullException(size > maxBytes)
    }
}

/** The lists have used up their room. [isTooLarge] says that it would not help to delete others. */
internal class CacheFullException(val isTooLarge: Boolean) : IOException("the lists need more than maxBytes")
