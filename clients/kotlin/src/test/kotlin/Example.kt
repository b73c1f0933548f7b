import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import tidewire.Event
import tidewire.FileStore
import tidewire.Last
import tidewire.Message
import tidewire.Tidewire
import java.io.File

/** Runs the first example of the client's README against the node that the first argument names. */
fun main(arguments: Array<String>): Unit = runBlocking {
    val node = arguments[0]
    val directory = File(arguments[1])
    val userId = "anna"
    val item = CompletableDeferred<String?>()
    val chat = CompletableDeferred<String?>()

    fun fetchToken(): String? = null

    fun show(orders: Collection<Message>) = orders.forEach { item.complete(it.value<Map<String, String>>()["item"]) }

    fun add(text: String?) = chat.complete(text)

    // The README begins here.
    val live = Tidewire(listOf(node), { fetchToken() }, FileStore(directory), storeKey = userId)

    val orders = live.list("/orders/anna/*", filter = "state=open", limit = 30) // a Flow<Snapshot>
    launch { orders.collect { show(it.records.values) } } // orders.more() loads the next page

    val messages = live.records("/chat/general", Last(20))
    launch { messages.collect { if (it is Event.Received) add(it.message.text) } }
    live.publish("/chat/general", text = "hello") // stored first, written once
    // The README ends here.

    println("${item.await()} ${chat.await()}")
    live.close().join()
}
