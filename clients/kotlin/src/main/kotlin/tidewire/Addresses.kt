package tidewire

import okhttp3.HttpUrl
import kotlin.random.Random

/**
 * Chooses the node for each attempt to connect.
 *
 * It tries each address once before it tries any again, and each such round has a new random order. If all clients
 * took the next address of one list, a rolling restart would gather them on one node.
 */
internal class Addresses(private val nodes: List<HttpUrl>, private val inOrder: Boolean, private val random: Random) {
    private val untried = ArrayDeque<HttpUrl>()
    private var last: HttpUrl? = null

    /** A node has named these addresses in its `bye`. They come first, in the node's order. */
    var hints: List<HttpUrl> = emptyList()

    fun next(): HttpUrl {
        val hint = hints.firstOrNull()
        hints = hints.drop(1)
        if (hint != null && !inOrder) untried -= hint
        return (hint ?: nextOfRound()).also { last = it }
    }

    private fun nextOfRound(): HttpUrl {
        if (untried.isEmpty()) untried += if (inOrder) nodes else nodes.shuffled(random)
        // A new round does not begin with the node that the client has just left.
        val index = if (inOrder) 0 else untried.indexOfFirst { it != last }.coerceAtLeast(0)
        return untried.removeAt(index)
    }
}
