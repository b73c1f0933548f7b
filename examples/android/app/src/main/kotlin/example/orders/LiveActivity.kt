package example.orders

import android.app.Activity
import kotlinx.coroutines.Job
import kotlinx.coroutines.launch
import tidewire.KeepConnected

/** Keeps the client connected, and the views up to date, for as long as the activity is visible. */
abstract class LiveActivity : Activity() {
    protected val app: App get() = application as App
    private var handle: KeepConnected? = null
    private var showing: Job? = null

    /** Collects what the screen shows, until it is cancelled. */
    protected abstract suspend fun show()

    override fun onStart() {
        super.onStart()
        handle = app.live.keepConnected()
        showing = app.scope.launch { show() }
    }

    override fun onStop() {
        showing?.cancel()
        handle?.release()
        super.onStop()
    }
}
