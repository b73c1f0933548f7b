import kotlinx.coroutines.flow.first
import kotlinx.coroutines.withTimeout
import tidewire.Cursor
import tidewire.FileStore
import tidewire.Layers
import tidewire.ListCache
import tidewire.Message
import tidewire.Order
import tidewire.Purge
import tidewire.Query
import tidewire.Store
import tidewire.StoredList
import tidewire.Tidewire
import tidewire.findFallback
import tidewire.storedName
import java.net.InetAddress
import java.net.ServerSocket
import kotlin.io.path.createTempDirectory

private val daily = Query("/k/*", null, Order.Key, null, 0)
private val row = Message.parse("""{"subject":"/k/a/1","pos":[0,1,1],"ts":1,"text":"${"x".repeat(5000)}"}""")

suspend fun main() {
    withStore { searchesAreEvictedFirst(it) }
    encryptedListsAreEvictedByLastUse()
    withStore { firstFormatIsFound(it) }
    withStore { rowsAreWithheldAfterACrash(it) }
}

private suspend fun withStore(test: suspend (Store) -> Unit) {
    val folder = createTempDirectory().toFile()
    try {
        withTimeout(120_000) { test(FileStore(folder, maxBytes = 12_000)) } // room for two lists
    } finally {
        folder.deleteRecursively()
    }
}

private fun ListCache.put(query: Query): Boolean {
    val list = StoredList(mapOf(row.subject to row), Cursor.parse("[[0,1,1]]"), null, 1)
    return save(query, Layers(query.storedName), list, null)
}

private fun searchesAreEvictedFirst(store: Store) {
    val listCache = ListCache(store)
    val searches = List(4) { daily.copy(filter = "n=$it") }
    fun stored(): List<Query> = (searches + daily).filter { it.storedName in store.names() }
    (listOf(daily) + searches).forEach(listCache::put)
    check(stored() == listOf(searches[3], daily)) { "the store has ${stored()}" }
    ListCache(store).put(searches[3]) // A second launch raises its score.
    check(!ListCache(store).put(searches[0]) && stored() == listOf(searches[3], daily)) {
        "a list of two launches was evicted"
    }
}

/** An app's own store may pass its calls on to a [FileStore], and rely on that to make room. */
private fun encryptedListsAreEvictedByLastUse() {
    val folder = createTempDirectory().toFile()
    val store = FileStore(folder, maxBytes = 25)
    repeat(9) {
        store.read("list-0")
        store.write("list-$it", "x".repeat(10))
        folder.resolve("list-$it").setLastModified(1_000_000)
    }
    val names = store.names().sorted()
    folder.deleteRecursively()
    check(names == listOf("list-0", "list-8")) { "the store has $names" }
}

private fun firstFormatIsFound(store: Store) {
    val name = daily.copy(order = Order.KeyDescending, limit = 30).storedName
    store.write(name, """{"at":[[0,1,1]],"asOf":7,"count":1}""" + "\n$row")
    val listCache = ListCache(store)
    listCache.purge(Purge("/k/b/*", includesWider = true))
    check(listCache.findFallback(daily.copy(subject = row.subject))?.records == mapOf(row.subject to row))
    check(listCache.findFallback(daily.copy(filter = "n=1")) == null) { "filters are the node's" }
    listCache.purge(Purge("/k/a/*", includesWider = true))
    check(store.names().isEmpty()) { "a forbidden row is still stored" }
}

private suspend fun rowsAreWithheldAfterACrash(store: Store) {
    ListCache(store).put(daily)
    ServerSocket(0, 8, InetAddress.getByName("127.0.0.1")).use { silent ->
        val nodes = listOf("ws://127.0.0.1:${silent.localPort}/ws")
        // This store is left as a process leaves it that dies on the first rows that it is shown.
        val untilCrash = object : Store by store {
            override fun write(name: String, text: String) {
                if (!ListCache(store).isUnconfirmed(daily)) store.write(name, text)
            }
        }
        val first = Tidewire(nodes, store = untilCrash)
        check(first.list(daily.subject).first().records.isNotEmpty())
        first.close().join()

        val second = Tidewire(nodes, store = store)
        check(second.list(daily.subject).first().records.isEmpty()) { "the rows are shown again at once" }
        second.pause().join()
        second.list(daily.subject).first { it.records.isNotEmpty() }
        second.close().join()
    }
}
