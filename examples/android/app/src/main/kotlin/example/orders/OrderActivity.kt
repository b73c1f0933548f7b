package example.orders

import android.os.Bundle
import android.widget.TextView

/** Shows the order whose subject is in the intent. A notification could open it too. */
class OrderActivity : LiveActivity() {
    private lateinit var text: TextView

    override fun onCreate(savedInstanceState: Bundle?) {
        super.onCreate(savedInstanceState)
        text = TextView(this)
        text.id = android.R.id.text1
        text.fitsSystemWindows = true
        setContentView(text)
    }

    override suspend fun show() {
        app.orders.collect { orders ->
            val order = orders.records[intent.getStringExtra("subject")]?.valueOrNull<Purchase>()
            val status = if (orders.isLive) "Live" else orders.error?.message ?: "Not live"
            text.text = listOfNotNull(status, order?.item, order?.state).joinToString()
        }
    }
}
