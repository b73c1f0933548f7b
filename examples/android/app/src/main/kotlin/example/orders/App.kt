package example.orders

import android.app.Application
import android.util.Log
import android.widget.Toast
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.MainScope
import kotlinx.coroutines.flow.SharingStarted
import kotlinx.coroutines.flow.StateFlow
import kotlinx.coroutines.flow.stateIn
import kotlinx.coroutines.launch
import kotlinx.serialization.Serializable
import kotlinx.serialization.json.Json
import kotlinx.serialization.json.encodeToJsonElement
import tidewire.FileStore
import tidewire.Snapshot
import tidewire.Tidewire
import tidewire.TidewireException
import tidewire.subjectOf
import java.io.File
import java.util.UUID

@Serializable
data class Purchase(val item: String, val state: String)

/** Owns the client, which all screens and workers of the process share. */
open class App : Application() {
    // The emulator reaches your computer at 10.0.2.2. The tests override these three.
    open val node = "ws://10.0.2.2:8380/ws"
    open val backend = "http://10.0.2.2:3000"
    open val user = "anna"

    val scope = MainScope()

    lateinit var live: Tidewire
        private set

    lateinit var orders: StateFlow<Snapshot>
        private set

    override fun onCreate() {
        super.onCreate()
        val store = FileStore(File(noBackupFilesDir, user))
        live = Tidewire(listOf(node), { fetchToken(backend, user) }, store, storeKey = user)
        live.pause() // Android also starts the process in the background, so only a handle may connect it.
        onNetworkChange(live::networkChanged)
        // The list stays open for five seconds without a screen, so a rotation does not load it again.
        orders = live.list(subjectOf("orders", user) + "/*")
            .stateIn(scope, SharingStarted.WhileSubscribed(5000), Snapshot())
        scope.launch { live.errors.collect { Log.w("Tidewire", it) } }
    }

    /** Stores the order at once, also offline. The client sends it when it can, and Kafka gets it once. */
    fun order(item: String) {
        val subject = subjectOf("orders", user) + "/" + UUID.randomUUID()
        scope.launch(start = CoroutineStart.UNDISPATCHED) {
            try {
                live.publish(subject, Json.encodeToJsonElement(Purchase(item, "new")))
            } catch (e: TidewireException) {
                Toast.makeText(this@App, "$item: ${e.message}", Toast.LENGTH_LONG).show()
            }
        }
        SendJob.schedule(this)
    }
}
