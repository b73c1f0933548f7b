package tidewire

import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlin.time.TimeMark

/**
 * A subscription to the key of one reply.
 *
 * @param seen is called at `live` and after each later record, with the reply if there is one.
 * @param unreadable is called if the reply may be among records that the cluster cannot read.
 */
internal class Watch(
    links: Links,
    subject: String,
    private val author: () -> Identity,
    private val seen: (Message?) -> Unit,
    private val unreadable: () -> Unit,
    private val denied: (TidewireException) -> Unit,
) : Subscription(links, subject) {
    /** In unix milliseconds by the device's clock. */
    val begunAt: Long = links.settings.platform.now()

    var firstLive: TimeMark? = null
        private set

    var isLive: Boolean = false
        private set

    override val outlastsLimit: Boolean = true

    private var askedOn: Connection? = null
    private var reply: Message? = null
    private var retrying: Job? = null

    fun close() {
        retrying?.cancel()
        detach()
    }

    override fun opened(connection: Connection) {
        askedOn = connection
        super.opened(connection)
    }

    override fun request() = opOf("state" to true)

    override fun onSubbed(answer: Op, at: Cursor, gap: String?) {}

    override fun onMessage(message: Message, at: Cursor, size: Int) {
        reply = message.takeUnless { it.isNull }
        if (isLive) seen(reply)
    }

    override fun onProgress(op: Op, at: Cursor) {
        if (op.kind == "gap" && op.text("reason") == "unreadable") unreadable()
        if (op.kind != "live") return
        isLive = true
        firstLive = firstLive ?: links.settings.platform.monotonic.markNow()
        seen(reply)
    }

    override fun onBreak() {
        at = null // one key costs less than a vector
        reply = null
        isLive = false
    }

    override fun onRefused(error: TidewireException) {
        val needsToken = error.code == "unauthenticated" && links.settings.login.hasFunction
        if (!needsToken && askedOn?.speaksFor(author()) == true) return denied(error)
        links.settings.report(error)
        val refusedAt = links.settings.login.callCount
        retrying = links.settings.scope.launch {
            delay(LOGIN_PAUSE_MS)
            links.first.ready?.renew(refusedAt)?.join()
            attach()
        }
    }

    private companion object {
        const val LOGIN_PAUSE_MS = 5000L
    }
}
