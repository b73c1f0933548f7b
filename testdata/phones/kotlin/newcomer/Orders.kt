import kotlinx.coroutines.flow.first
import tidewire.FileStore
import tidewire.Tidewire
import java.io.File

suspend fun main(nodes: Array<String>) {
    val live = Tidewire(nodes.toList(), store = FileStore(File("store")))
    val orders = live.list("/orders/anna/*").first { it.isLive }
    for (order in orders.records.values) println("${order.subject} ${order.value<Map<String, String>>()["item"]}")
    live.close().join()
}
