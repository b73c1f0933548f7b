package tidewire

import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.StateFlow
import kotlinx.coroutines.flow.asStateFlow
import kotlinx.serialization.json.JsonElement
import okio.ByteString
import java.io.Closeable

/**
 * What a [Hold] has now.
 *
 * @property subject the key's full subject, as lists have it. Each connection has another. Null: no node has the key.
 * @property error why the cluster refuses the hold or its latest value, or why the hold has ended. A lost network is
 *   not an error.
 */
public data class Held(val subject: String? = null, val error: TidewireException? = null)

/** A key that exists while the client is connected. Any thread may call it, and calls take effect in their order. */
public class Hold internal constructor(private val holds: Holds, internal val subject: String) : Closeable {
    private val shown = MutableStateFlow(Held())

    public val state: StateFlow<Held> = shown.asStateFlow()

    /** Replaces the value. Values that follow each other quickly may be skipped. */
    public fun set(data: JsonElement? = null, text: String? = null, bytes: ByteString? = null): Unit =
        holds.set(this, heldValue(data, text, bytes))

    /** Lets go. The key is deleted, unless this client has another hold of the subject. */
    override fun close(): Unit = holds.drop(this)

    internal fun show(next: Held) {
        if (next.subject != shown.value.subject || next.error?.code != shown.value.error?.code) shown.value = next
    }
}

internal fun heldValue(data: JsonElement?, text: String?, bytes: ByteString?): Op =
    valueOf(data, text, bytes).also { require(it.size == 1) { "a hold needs data, text or bytes: close it to let go" } }
