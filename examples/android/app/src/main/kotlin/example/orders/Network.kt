package example.orders

import android.content.BroadcastReceiver
import android.content.Context
import android.content.Intent
import android.content.IntentFilter
import android.net.ConnectivityManager
import android.net.Network
import android.os.Build

/** Calls [changed] whenever the phone loses its default network or gets another one, until the process ends. */
fun Context.onNetworkChange(changed: () -> Unit) {
    if (Build.VERSION.SDK_INT >= Build.VERSION_CODES.N) {
        val manager = getSystemService(Context.CONNECTIVITY_SERVICE) as ConnectivityManager
        manager.registerDefaultNetworkCallback(DefaultNetwork(manager.activeNetwork, changed))
    } else {
        @Suppress("DEPRECATION") // Android 5 and 6 have no callback for the default network.
        registerReceiver(Connectivity(changed), IntentFilter(ConnectivityManager.CONNECTIVITY_ACTION))
    }
}

// Android first reports the network that the phone already has. That is no change, and must not cost a connection.

private class DefaultNetwork(private var current: Network?, private val changed: () -> Unit) :
    ConnectivityManager.NetworkCallback() {
    override fun onAvailable(network: Network) {
        if (network != current) changed()
        current = network
    }

    override fun onLost(network: Network) {
        current = null
        changed()
    }
}

private class Connectivity(private val changed: () -> Unit) : BroadcastReceiver() {
    override fun onReceive(context: Context, intent: Intent) {
        if (!isInitialStickyBroadcast) changed()
    }
}
