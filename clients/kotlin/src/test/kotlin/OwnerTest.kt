import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.async
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.launch
import kotlinx.coroutines.withTimeout
import okio.ByteString.Companion.encodeUtf8
import tidewire.FileStore
import tidewire.StorePart
import tidewire.Tidewire
import tidewire.TidewireException
import java.net.InetAddress
import java.net.ServerSocket
import java.nio.file.Files
import java.util.concurrent.atomic.AtomicReference

suspend fun main(): Unit = withTimeout(120_000) {
    ServerSocket(0, 8, InetAddress.getByName("127.0.0.1")).use { silent ->
        val nodes = listOf("ws://127.0.0.1:${silent.localPort}/ws")
        anotherUsersPublishIsRemoved(nodes)
        idleClientAsksAtResume(nodes)
        authorOwnsAnOldStoreWithoutMeta(nodes)
    }
    keysWriteAtTheSameTime()
}

private fun jwt(name: String): String = "a." + """{"sub":"$name"}""".encodeUtf8().base64Url() + ".c"

private fun annasStore(): StorePart =
    StorePart(MemoryStore(), "anna").apply { write("meta", """{"format":2,"sub":"anna"}""") }

/** Ben's token is slow, so his publish is stored as Anna's. Left there, it would be written under her name. */
private suspend fun anotherUsersPublishIsRemoved(nodes: List<String>): Unit = coroutineScope {
    val store = annasStore()
    store.write("out-1-a", """{"op":{"subject":"/k","mid":"a"}}""")
    val token = CompletableDeferred<String>()
    val client = Tidewire(nodes, { token.await() }, store.store, storeKey = "anna")
    val answer = async { runCatching { client.publish("/k", text = "by Ben") } }
    client.pending.first { it.size == 2 }
    token.complete(jwt("ben"))
    val error = answer.await().exceptionOrNull() as TidewireException
    client.close().join()
    check(error.code == "other_user" && error.publish?.text == "by Ben") { "Ben got $error" }
    check(store.names() == listOf("meta", "out-1-a")) { "the store has ${store.names()}" }
}

private suspend fun idleClientAsksAtResume(nodes: List<String>) {
    val name = AtomicReference("anna")
    val client = Tidewire(nodes, { jwt(name.get()) }, annasStore().store, storeKey = "anna")
    client.pause().join()
    name.set("ben")
    client.resume()
    client.errors.first { it.code == "other_user" }
    client.close().join()
}

/** The store of 0.11.0 was wiped just before this publish was written, so only the publish names its owner. */
private suspend fun authorOwnsAnOldStoreWithoutMeta(nodes: List<String>) {
    val store = MemoryStore().apply { write("out-1-a", """{"user":"anna","op":{"subject":"/k","mid":"a"}}""") }
    for ((key, expected) in listOf("ben" to 0, "anna" to 1)) {
        val client = Tidewire(nodes, store = store, storeKey = key)
        val count = client.pending.first().size
        client.close().join()
        check(count == expected) { "$key has $count publishes" }
    }
}

private suspend fun keysWriteAtTheSameTime() {
    val folder = Files.createTempDirectory("tidewire").toFile()
    try {
        coroutineScope {
            for (key in listOf("anna", "ben")) {
                launch(Dispatchers.IO) {
                    val part = StorePart(FileStore(folder), key)
                    repeat(50) {
                        part.write("meta", key.repeat(10_000))
                        check(part.read("meta") == key.repeat(10_000)) { "$key does not read what it has written" }
                    }
                }
            }
        }
    } finally {
        folder.deleteRecursively()
    }
}
