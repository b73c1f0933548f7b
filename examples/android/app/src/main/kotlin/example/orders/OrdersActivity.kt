package example.orders

import android.content.Intent
import android.os.Bundle
import android.widget.ArrayAdapter
import android.widget.Button
import android.widget.LinearLayout
import android.widget.ListView
import android.widget.TextView
import kotlinx.coroutines.flow.collect
import kotlinx.coroutines.flow.combine
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.launch
import tidewire.Message

/** Shows the user's orders: the stored ones at once, then the current ones. */
class OrdersActivity : LiveActivity() {
    private lateinit var status: TextView
    private lateinit var items: ArrayAdapter<String>
    private var rows = emptyList<Message>()

    override fun onCreate(savedInstanceState: Bundle?) {
        super.onCreate(savedInstanceState)
        status = TextView(this)
        status.id = android.R.id.text1
        status.setOnClickListener { app.scope.launch { app.live.refused.first().forEach { app.live.dismiss(it.mid) } } }

        val button = Button(this)
        button.id = android.R.id.button1
        button.text = "Order tea"
        button.setOnClickListener { app.order("tea") }

        items = ArrayAdapter(this, android.R.layout.simple_list_item_1)
        val list = ListView(this)
        list.id = android.R.id.list
        list.adapter = items
        list.setOnItemClickListener { _, _, position, _ ->
            startActivity(Intent(this, OrderActivity::class.java).putExtra("subject", rows[position].subject))
        }

        val column = LinearLayout(this)
        column.orientation = LinearLayout.VERTICAL
        column.fitsSystemWindows = true
        listOf(status, button, list).forEach(column::addView)
        setContentView(column)
    }

    override suspend fun show() = combine(app.orders, app.live.pending, app.live.refused) { orders, pending, refused ->
        status.text = listOfNotNull(
            if (orders.isLive) "Live" else orders.error?.message ?: "Not live",
            "${pending.size} waiting".takeIf { pending.isNotEmpty() },
        ).joinToString()
        for (order in refused) {
            status.append("\n${order.valueOrNull<Purchase>()?.item}: ${order.message} (tap to dismiss)")
        }
        rows = orders.records.values.sortedBy { it.timestamp }
        items.clear()
        items.addAll(rows.map { it.valueOrNull<Purchase>()?.item ?: "?" })
    }.collect()
}
