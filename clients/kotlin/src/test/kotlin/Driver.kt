// Plays an app for the tests: see testdata/phones/README.md.

import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.delay
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withContext
import kotlinx.serialization.json.Json
import kotlinx.serialization.json.jsonArray
import kotlinx.serialization.json.jsonObject
import kotlinx.serialization.json.jsonPrimitive
import okhttp3.OkHttpClient
import okio.ByteString
import okio.ByteString.Companion.decodeBase64
import okio.ByteString.Companion.encodeUtf8
import tidewire.Ack
import tidewire.Cursor
import tidewire.Event
import tidewire.FileStore
import tidewire.Hold
import tidewire.KeepConnected
import tidewire.Last
import tidewire.LiveList
import tidewire.Message
import tidewire.Op
import tidewire.Order
import tidewire.Position
import tidewire.Since
import tidewire.Snapshot
import tidewire.Store
import tidewire.Tidewire
import tidewire.TidewireException
import tidewire.Valued
import tidewire.earlier
import tidewire.flag
import tidewire.hasEarlier
import tidewire.lastLimited
import tidewire.number
import tidewire.opOf
import tidewire.parseOp
import tidewire.text
import tidewire.with
import java.io.File
import java.security.KeyStore
import java.security.cert.CertificateFactory
import javax.net.ssl.SSLContext
import javax.net.ssl.TrustManagerFactory
import javax.net.ssl.X509TrustManager
import kotlin.system.exitProcess
import kotlin.time.Duration.Companion.days
import kotlin.time.Duration.Companion.milliseconds

fun main(): Unit = runBlocking {
    val app = App(this)
    while (true) {
        val command = parseOp(withContext(Dispatchers.IO) { readlnOrNull() } ?: exitProcess(0))
        val (verb, name, subject) = listOf("do", "name", "subject").map { command.text(it)!! }
        app.obey(verb, name, subject, command.getValue("options").jsonObject)
        say("driver", "done")
    }
}

private class App(private val scope: CoroutineScope) {
    private lateinit var client: Tidewire
    private lateinit var faulty: FaultyStore
    private var errors: Job? = null
    private val lists = HashMap<String, LiveList>()
    private val flows = HashMap<String, Flow<Event>>()
    private val holds = HashMap<String, Hold>()
    private val handles = HashMap<String, KeepConnected>()
    private val jobs = HashMap<String, Job>()
    private val watchers = ArrayList<Job>() // of holds
    private val held = MutableStateFlow(emptySet<String>())

    suspend fun obey(verb: String, name: String, subject: String, o: Op) {
        val filter = o.text("filter")
        val conflate = (o.number("conflate_ms") ?: 0).milliseconds
        when (verb) {
            "client" -> {
                var store: Store? = o.text("store")?.let { FileStore(File(it), o.number("store_bytes")!!) }
                if (store != null && o.flag("faulty") == true) {
                    faulty = FaultyStore(store)
                    o["faults"]?.let { faulty.obey(it.jsonObject) }
                    store = faulty
                }
                client = try {
                    connect(o, store)
                } catch (e: IllegalArgumentException) {
                    return say("client", "refused", opOf("message" to e.message))
                }
                client.onWarning = { say("warnings", "next", opOf("text" to it)) }
                if (o.flag("deaf") != true) listen()
            }
            "errors" -> listen()
            "list" -> start(name, "denied") {
                val order = Order.entries.first { it.wire == (o.text("order") ?: "key") }
                val limit = o.number("limit")?.toInt()
                lists[name] = client.list(subject, filter, order, limit, conflate, o.flag("store") != false)
                lists.getValue(name).collect { show(name, it, o.flag("brief") == true) }
                say(name, "closed")
            }
            "more" -> scope.launch {
                lists.getValue(name).more()
                say(name, "paged", opOf("values" to latest(lists[name], o)))
            }
            "sub" -> start(name, "denied") {
                val history = o.number("history")?.toInt() ?: 0
                val resume = o["resume"]?.let { Cursor.parse("$it") }
                val left = o.flag("left") == true
                val onError = { e: TidewireException -> say("client", "error", failure(e).with("subject" to subject)) }
                val since = o.number("since")?.let { Since.epochMillis(it) }
                    ?: o.number("since_ms")?.let { Since.ago(it.milliseconds) }
                val records = since?.let { client.records(subject, it, resume, filter, left, conflate, onError) }
                    ?: o.number("last")?.let { client.records(subject, Last(it.toInt()), resume, conflate, onError) }
                    ?: client.records(subject, history, resume, filter, left, conflate, onError)
                flows[name] = records
                records.collect { event ->
                    held.first { name !in it }
                    report(name, event, records)
                }
                say(name, "closed")
            }
            "earlier" -> start(name, "refused") {
                val records = flows.getValue(subject)
                val page = records.earlier(o.number("limit")!!.toInt())
                val values = page.records.map { record(it)["data"] }
                val fields = opOf("values" to values, "more" to page.hasMore, "limited" to page.limited)
                say(name, "returned", fields.withProgress(records))
            }
            "hold" -> held.value += name
            "release" -> held.value -= name
            "unsub" -> {
                jobs.remove(name)!!.cancelAndJoin()
                say(name, "closed")
            }
            "pub" -> {
                start(name, "refused") { publish(name, subject, o) }
                client.pending.first()
            }
            "request" -> {
                start(name, "refused") { request(name, subject, o) }
                client.pending.first()
            }
            "listen" -> start(name, "denied") {
                client.replies.collect { reply ->
                    reply.error?.let { say(name, "refused", failure(it)) }
                    reply.message?.let { say(name, "replied", record(it).with("mid" to reply.request.mid)) }
                }
            }
            "holds", "sets", "drops" -> {
                hold(verb, name, subject, o)
                client.pending.first()
            }
            "pending" -> {
                val all = client.pending.first()
                val letters = all.map {
                    content(it).with("mid" to it.mid, "stored" to true, "state" to it.state?.name?.lowercase())
                }
                say(name, "pending", opOf("subjects" to all.map { it.subject }, "letters" to letters))
            }
            "refused" -> {
                val letters = client.refused.first().map { content(it).with("mid" to it.mid, "code" to it.code) }
                say(name, "refusals", opOf("letters" to letters))
            }
            "withdraw" -> say(name, "withdrawn", opOf("ok" to client.withdraw(o.text("mid")!!)))
            "dismiss" -> client.dismiss(o.text("mid")!!)
            "forget" -> runCatching { lists.getValue(name).forget() } // the client reports a failure too
            "store" -> faulty.obey(o)
            "written" -> say(name, "written", faulty.written())
            "escape" -> {
                val result = runCatching { escape(o) }
                say(name, "escaped", opOf("text" to result.getOrNull(), "error" to result.exceptionOrNull()?.message))
            }
            "logout" -> {
                val result = runCatching { client.logout() }
                jobs.values.forEach { it.join() }
                say(name, "logged_out", opOf("ok" to result.isSuccess))
            }
            "keep" -> {
                handles[name]?.release()
                handles[name] = client.keepConnected()
            }
            "unkeep" -> await(handles.getValue(name).release(), name, o)
            "network" -> client.networkChanged()
            "pause" -> await(client.pause(), name, o)
            "resume" -> client.resume()
            "close" -> {
                client.close().join()
                jobs.values.forEach { it.join() }
                errors?.cancelAndJoin()
                watchers.forEach { it.cancelAndJoin() }
            }
        }
    }

    private suspend fun await(job: Job, name: String, o: Op) {
        if (o.flag("wait") != false) return job.join()
        scope.launch {
            job.join()
            say(name, "ended")
        }
    }

    private fun listen() {
        errors = scope.launch { client.errors.collect { say("client", "error", failure(it)) } }
    }

    private fun start(name: String, failed: String, job: suspend () -> Unit) {
        jobs[name] = scope.launch(start = CoroutineStart.UNDISPATCHED) {
            try {
                job()
            } catch (e: TidewireException) {
                say(name, failed, failure(e))
            }
        }
    }

    private fun hold(verb: String, name: String, subject: String, o: Op) {
        val bytes = o.text("b64")?.decodeBase64()
        if (verb == "sets") return holds.getValue(name).set(o["data"], o.text("text"), bytes)
        if (verb == "drops") return holds.getValue(name).close()
        val hold = client.hold(subject, o["data"], o.text("text"), bytes)
        holds[name] = hold
        watchers += scope.launch {
            hold.state.collect { say(name, "held", opOf("subject" to it.subject, "error" to it.error?.code)) }
        }
    }

    private suspend fun request(name: String, subject: String, o: Op) {
        val reply = client.request(
            subject,
            data = o["data"],
            text = o.text("text"),
            bytes = o.text("b64")?.decodeBase64(),
            headers = o["headers"]?.jsonObject?.mapValues { it.value.jsonPrimitive.content },
            mid = o.text("mid"),
            expires = o.number("expires_ms")?.milliseconds,
            replyWithin = o.number("reply_ms")?.milliseconds ?: 1.days,
            after = o.text("after"),
        )
        say(name, "replied", record(reply).with("mid" to o.text("mid")))
    }

    private suspend fun publish(name: String, subject: String, o: Op) {
        val headers = o["headers"]?.jsonObject?.mapValues { it.value.jsonPrimitive.content }
        val ack = if (o.text("ack") == "replicated") Ack.Replicated else Ack.Kafka
        val bytes = o.text("b64")?.decodeBase64()
        val expires = o.number("expires_ms")?.milliseconds
        val list = o.text("list")?.let(lists::getValue)
        val acked = list?.publish(subject, o["data"], o.text("text"), bytes, headers, o.text("mid"), expires)
            ?: client.publish(subject, o["data"], o.text("text"), bytes, headers, o.text("mid"), ack, expires)
        val where = opOf("partition" to acked.partition, "offset" to acked.offset, "pos" to acked.position?.numbers)
        val values = latest(list, o)
        say(name, "acked", where.with("mid" to acked.mid, "duplicate" to acked.isDuplicate, "values" to values))
    }
}

private suspend fun latest(list: LiveList?, o: Op): List<Any?>? =
    list?.takeIf { o.flag("latest") == true }?.first()?.records?.values?.map { record(it)["data"] }

private fun connect(o: Op, store: Store?): Tidewire {
    fun texts(field: String) = o[field]?.jsonArray.orEmpty().map { it.jsonPrimitive.content }
    val tokens = ArrayDeque(texts("tokens"))
    val fromList = suspend { synchronized(tokens) { if (tokens.size > 1) tokens.removeFirst() else tokens[0] } }
    val fromFile = o.text("token_file")?.let { suspend { File(it).readText().trim() } }
    val next = fromFile ?: fromList.takeIf { tokens.isNotEmpty() }
    return Tidewire(
        texts("nodes"),
        token = next?.let { suspend { playToken(next()) } },
        store = store,
        http = o.text("ca")?.let(::trusting),
        inOrder = true,
        maxBackoff = o.number("backoff_ms")!!.milliseconds,
        replies = o.text("replies"),
        storeKey = o.text("key"),
    )
}

private suspend fun playToken(text: String): String = when (text) {
    // A cancellation is the failure that a client most easily takes for its own.
    "throw" -> throw CancellationException("no token")
    "hang" -> {
        say("token", "hangs")
        withContext(NonCancellable) { awaitCancellation() }
    }
    else -> text.removePrefix("slow:").also { if (it != text) delay(1000) }
}

private fun trusting(ca: String): OkHttpClient {
    val authority = File(ca).inputStream().use(CertificateFactory.getInstance("X.509")::generateCertificate)
    val keys = KeyStore.getInstance(KeyStore.getDefaultType()).apply { load(null) }
    keys.setCertificateEntry("ca", authority)
    val trust = TrustManagerFactory.getInstance("PKIX").apply { init(keys) }.trustManagers
    val tls = SSLContext.getInstance("TLS").apply { init(null, trust, null) }
    return OkHttpClient.Builder().sslSocketFactory(tls.socketFactory, trust[0] as X509TrustManager).build()
}

internal fun say(name: String, what: String, fields: Op = opOf()) {
    System.out.write("${opOf("name" to name, "what" to what, "fields" to fields)}\n".toByteArray())
    System.out.flush()
}

private fun failure(e: TidewireException) =
    content(e.publish).with("code" to e.code, "message" to e.message, "mid" to e.mid)

private fun content(v: Valued?): Op = opOf("subject" to v?.subject, "data" to (v?.data ?: v?.text ?: v?.bytes?.escaped))

private val Position.numbers get() = listOf(partition, epoch, seqno)

private val ByteString.escaped get() = opOf("b64" to base64())

private fun record(m: Message) = opOf(
    "subject" to m.subject,
    "pos" to m.position.numbers,
    "ts" to m.timestamp,
    "data" to (m.data ?: m.text ?: m.bytes?.escaped),
    "null" to m.isNull,
    "left" to m.isLeft,
    "headers" to m.headers.mapValues { (_, v) -> if (v.utf8().encodeUtf8() == v) v.utf8() else v.escaped },
)

private fun show(name: String, s: Snapshot, isBrief: Boolean) {
    val fields = opOf("live" to s.isLive, "more" to s.hasMore, "as_of" to s.asOf, "error" to s.error?.code)
    val records = if (isBrief) listOfNotNull(s.records.values.maxByOrNull { it.timestamp }) else s.records.values
    say(name, "snapshot", fields.with("records" to records.map(::record), "count" to s.records.size))
}

private fun Op.withProgress(records: Flow<Event>) =
    with("has_earlier" to records.hasEarlier.value).with("last_limited" to records.lastLimited.value)

private fun report(name: String, event: Event, records: Flow<Event>) {
    val (what, fields) = when (event) {
        is Event.Received -> "msg" to record(event.message)
        is Event.Live -> "live" to opOf()
        is Event.Recovered -> "recovered" to opOf()
        is Event.Gap -> "gap" to opOf("reason" to event.reason)
    }
    say(name, what, fields.withProgress(records).with("at" to Json.parseToJsonElement("${event.cursor}")))
}
