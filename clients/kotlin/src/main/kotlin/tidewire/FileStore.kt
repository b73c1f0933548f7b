package tidewire

import java.io.File
import java.io.IOException

/**
 * A store in a directory of its own. Put that under `noBackupFilesDir`, and delete it when the user logs out.
 *
 * @param maxBytes what the lists may take together. Those that were used longest ago are dropped first.
 */
public class FileStore(private val folder: File, private val maxBytes: Long = 50L shl 20) : Store {
    override fun names(): List<String> {
        if (!folder.exists()) return emptyList()
        return folder.list()?.filter { '.' !in it } ?: throw IOException("cannot read $folder")
    }

    override fun read(name: String): String? {
        val file = File(folder, name).takeIf { it.exists() } ?: return null
        file.setLastModified(System.currentTimeMillis())
        return file.readText()
    }

    override fun write(name: String, text: String) {
        folder.mkdirs()
        val next = File(folder, "text.new") // one name for all, so that killed processes leave one such file at most
        next.outputStream().use {
            it.write(text.toByteArray())
            it.fd.sync()
        }
        // Only Windows does not rename over a file, and Android 5 has no Files.move.
        val file = File(folder, name)
        val isRenamed = next.renameTo(file) || (File.separatorChar == '\\' && file.delete() && next.renameTo(file))
        if (!isRenamed) throw IOException("cannot replace $file")
        if (name.startsWith("list-")) trim()
    }

    override fun delete(name: String) {
        val file = File(folder, name)
        if (!file.delete() && file.exists()) throw IOException("cannot delete $file")
    }

    private fun trim() {
        var room = maxBytes
        val lists = names().filter { it.startsWith("list-") }.map { File(folder, it) }
        for (file in lists.sortedByDescending { it.lastModified() }) {
            if (file.length() > room) file.delete() else room -= file.length()
        }
    }
}
