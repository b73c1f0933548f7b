package example.orders

import android.app.Activity
import android.app.job.JobParameters
import android.app.job.JobScheduler
import android.content.Context
import android.content.Intent
import android.net.ConnectivityManager
import android.os.Build
import android.os.Looper
import android.view.View
import android.widget.ListView
import android.widget.TextView
import kotlinx.coroutines.async
import kotlinx.coroutines.cancel
import kotlinx.serialization.json.JsonPrimitive
import org.junit.After
import org.junit.Assert.assertEquals
import org.junit.Assert.assertFalse
import org.junit.Assert.assertTrue
import org.junit.Test
import org.junit.runner.RunWith
import org.robolectric.Robolectric
import org.robolectric.RobolectricTestRunner
import org.robolectric.RuntimeEnvironment
import org.robolectric.Shadows.shadowOf
import org.robolectric.android.controller.ActivityController
import org.robolectric.annotation.Config
import org.robolectric.shadow.api.Shadow
import org.robolectric.shadows.ShadowNetwork
import java.util.UUID
import kotlin.system.measureTimeMillis

/** The app as it is, but for its addresses, and with a new user for each test. */
class TestApp : App() {
    val network = Proxy(System.getenv("NODE"))

    override val node = "ws://127.0.0.1:${network.port}/ws"
    override val backend: String = System.getenv("BACKEND")
    override val user = "${UUID.randomUUID()}"
}

/** Runs the activities and the worker on Android's own framework classes, against a real node and a real backend. */
@RunWith(RobolectricTestRunner::class)
@Config(application = TestApp::class, manifest = Config.NONE, sdk = [21, 35])
class AppTest {
    private val app = RuntimeEnvironment.getApplication() as TestApp
    private val network = app.network
    private var networks = 100

    @After
    fun end() {
        val closed = app.live.close()
        await("the client to close") { closed.isCompleted }
        app.scope.cancel()
        network.close()
    }

    @Test
    fun publishesInFlightMode() {
        val screen = withTea()
        network.isOn = false
        screen.orderTea()
        screen.expect("Not live, 1 waiting: tea")
        network.isOn = true
        changeNetwork()
        screen.expect("Live: tea, tea")
    }

    @Test
    fun showsRowsThatAreNoOrders() {
        val screen = withTea()
        val published = app.scope.async { app.live.publish("/orders/${app.user}/z", JsonPrimitive(7)) }
        await("the publish") { published.isCompleted }
        screen.expect("Live: tea, ?")
    }

    /** Android stops an activity after it has started the next one. */
    @Test
    fun secondActivityStaysConnected() {
        val first = withTea()
        val dials = network.dials
        first.view<ListView>(android.R.id.list).performItemClick(null, 0, 0)
        val intent = shadowOf(first.pause().get()).nextStartedActivity
        val second = Robolectric.buildActivity(OrderActivity::class.java, intent).setup()
        first.stop()
        outlastLinger()
        second.expect("Live, tea, new")
        assertEquals("connections", dials, network.dials)
    }

    @Test
    fun rotationsCostNoConnection() {
        val screen = withTea()
        var allowed = network.dials
        for (orientation in listOf("+land", "+port", "+land")) {
            RuntimeEnvironment.setQualifiers(orientation)
            // A machine that is too busy for a rotation in time lets the client pause, and rightly so.
            if (measureTimeMillis { screen.recreate() } > 600) allowed++
            screen.expect("Live: tea")
        }
        outlastLinger()
        screen.expect("Live: tea")
        assertTrue("${network.dials} connections", network.dials <= allowed)
    }

    @Test
    fun workerEndsWhileTheAppIsShown() {
        val screen = withTea()
        val dials = network.dials
        runWorker()
        outlastLinger()
        screen.orderTea()
        screen.expect("Live: tea, tea")
        assertEquals("connections", dials, network.dials)
    }

    @Test
    fun newNetworkReplacesADeadConnection() {
        val screen = withTea()
        val dials = network.dials
        network.stall()
        screen.orderTea()
        screen.expect("Live, 1 waiting: tea")
        changeNetwork()
        screen.expect("Live: tea, tea")
        assertTrue("the dead connection has answered", network.dials > dials)
    }

    @Test
    fun newNetworkInTheBackgroundConnectsNothing() {
        val screen = withTea()
        app.live.hold("/presence/${app.user}", text = "here") // A hold wants a connection, also without a screen.
        screen.pause().stop()
        await("the pause") { network.open == 0 }
        val dials = network.dials
        changeNetwork()
        outlastLinger()
        assertEquals("connections", dials, network.dials)
        screen.restart().resume().expect("Live: tea")
    }

    @Test
    fun backgroundStartConnectsOnlyForTheWorker() {
        app.order("tea")
        outlastLinger()
        assertEquals("connections", 0, network.dials)
        runWorker()
        await("the pause") { network.open == 0 }
        assertTrue("the worker has not connected", network.dials > 0)
    }

    private fun withTea() = Robolectric.buildActivity(OrdersActivity::class.java).setup().apply {
        orderTea()
        expect("Live: tea")
    }

    private fun ActivityController<OrdersActivity>.orderTea() = view<View>(android.R.id.button1).performClick()

    private fun <V : View> ActivityController<out Activity>.view(id: Int): V = checkNotNull(get().findViewById<V>(id))

    /** Starts the job that the app has scheduled, as Android would, and waits until it has sent everything. */
    private fun runWorker() {
        val job = (app.getSystemService(Context.JOB_SCHEDULER_SERVICE) as JobScheduler).allPendingJobs.single()
        assertEquals(SendJob::class.java.name, job.service.className)
        val service = Robolectric.setupService(SendJob::class.java)
        assertTrue(service.onStartJob(Shadow.newInstanceOf(JobParameters::class.java)))
        await("the worker") { shadowOf(service).isJobFinished }
        assertFalse("the worker has left orders", shadowOf(service).isRescheduleNeeded)
    }

    private fun changeNetwork() {
        if (Build.VERSION.SDK_INT >= 24) {
            val manager = app.getSystemService(Context.CONNECTIVITY_SERVICE) as ConnectivityManager
            shadowOf(manager).networkCallbacks.single().onAvailable(ShadowNetwork.newInstance(++networks))
        } else {
            @Suppress("DEPRECATION")
            app.sendBroadcast(Intent(ConnectivityManager.CONNECTIVITY_ACTION))
        }
    }

    private fun ActivityController<out Activity>.expect(text: String) {
        fun shown(): String {
            val status = view<TextView>(android.R.id.text1).text
            val items = get().findViewById<ListView>(android.R.id.list)?.adapter ?: return "$status"
            return "$status: " + List(items.count, items::getItem).joinToString()
        }
        runUntil(WAIT_MS) { shown() == text }
        assertEquals(text, shown())
    }

    private fun await(what: String, isTrue: () -> Boolean) = assertTrue("waited for $what", runUntil(WAIT_MS, isTrue))

    /** Gives a pause or a connection that must not come the time to come. The client pauses after 700 ms. */
    private fun outlastLinger() = runUntil(1500) { false }

    /** The client's threads run in real time. The main thread's clock stands still, so the app's limits never end. */
    private fun runUntil(ms: Long, isTrue: () -> Boolean): Boolean {
        val end = System.nanoTime() + ms * 1_000_000
        while (true) {
            shadowOf(Looper.getMainLooper()).idle()
            if (isTrue()) return true
            if (System.nanoTime() > end) return false
            Thread.sleep(10)
        }
    }

    private companion object {
        const val WAIT_MS = 120_000L
    }
}
