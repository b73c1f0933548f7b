package tidewire

import kotlinx.coroutines.Job
import kotlinx.coroutines.delay
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.launch

/** Polls the token function while the store is hidden, to notice when its owner logs in again. */
internal class OwnerWatch(private val links: Links, private val userStore: UserStore) : Rider {
    private val login = links.settings.login
    private var asking: Job? = null

    fun start(isUrgent: Boolean) {
        stop()
        if (!userStore.isHidden) return
        asking = links.settings.scope.launch {
            val backoff = Backoff(links.settings.platform.random, 5000)
            if (!isUrgent) delay(backoff.nextMs())
            while (true) {
                val token = if (links.isPaused) null else runCatching { login.token() }.getOrNull()
                ensureActive()
                if (token != null && token != login.confirmed) {
                    // Only a node knows for sure whom a token names.
                    links.first.ready?.renew() ?: links.first.add(this@OwnerWatch)
                }
                delay(backoff.nextMs())
            }
        }
    }

    fun stop() {
        asking?.cancel()
        links.leave(links.first, this)
    }

    override fun opened(connection: Connection): Unit = links.leave(links.first, this)

    override fun broke(closeCode: Int?) {}
}
