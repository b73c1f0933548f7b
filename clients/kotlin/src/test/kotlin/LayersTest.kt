import tidewire.Cursor
import tidewire.Layers
import tidewire.Message
import tidewire.Store
import tidewire.StoredList
import java.io.IOException
import kotlin.random.Random

internal class MemoryStore : Store {
    private val texts = HashMap<String, String>()

    override fun names(): List<String> = texts.keys.sorted()

    override fun read(name: String): String? = texts[name]

    override fun write(name: String, text: String): Unit = texts.set(name, text)

    override fun delete(name: String) {
        texts -= name
    }
}

/**
 * Whatever fails or is lost, a stored list has the rows that match its vector. After a successful save it has the
 * newest rows.
 */
fun main(): Unit = repeat(20) { seed ->
    val random = Random(seed)
    val store = MemoryStore()
    val history = ArrayList<Map<String, Message>>()
    var layers = Layers("list-a")
    repeat(100) { step ->
        val rows = history.lastOrNull().orEmpty().toMutableMap()
        val changed = List(random.nextInt(4)) { "/k/${random.nextInt(60)}" }.toSet()
        for (subject in changed) {
            rows[subject] = Message.parse("""{"subject":"$subject","pos":[0,1,$step],"ts":1}""")
            if (random.nextInt(4) == 0) rows -= subject
        }
        history += rows
        if (random.nextInt(20) == 0) store.names().randomOrNull(random)?.let(store::delete)
        val list = StoredList(rows, Cursor.parse("[[0,1,$step]]"), null, step.toLong())
        val obsolete = runCatching {
            layers.save(list, changed, store.names().toSet()) { name, text ->
                if (random.nextInt(10) == 0) throw IOException("before the write")
                store.write(name, text)
                if (random.nextInt(10) == 0) throw IOException("after the write")
            }
        }.getOrNull()
        if (random.nextBoolean()) obsolete?.forEach(store::delete)

        val restarted = Layers("list-a")
        val found = restarted.read(store)
        check(found == null || found.records == history[found.asOf.toInt()]) { "seed $seed, step $step: wrong rows" }
        check(obsolete == null || found?.at == list.at) { "seed $seed, step $step: a save is lost" }
        if (obsolete != null && random.nextInt(5) == 0) layers = restarted
    }
}
