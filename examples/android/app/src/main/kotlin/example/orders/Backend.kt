package example.orders

import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.withContext
import okhttp3.Cookie
import okhttp3.FormBody
import okhttp3.OkHttpClient
import okhttp3.Request
import org.json.JSONObject
import java.io.IOException

private val http by lazy { OkHttpClient.Builder().followRedirects(false).build() }

/**
 * Logs in at examples/my-orders/server.mjs, which believes every name, and returns the user's token. Put your own login
 * in its place. If it throws, the client calls it again later.
 */
suspend fun fetchToken(backend: String, user: String): String = withContext(Dispatchers.IO) {
    val login = Request.Builder().url("$backend/login").post(FormBody.Builder().add("user", user).build()).build()
    // A load balancer may set cookies too, so the session's is taken by its name.
    val cookies = http.newCall(login).execute().use { Cookie.parseAll(login.url, it.headers) }
    val cookie = cookies.find { it.name == "session" } ?: throw IOException("no login")
    val session = Request.Builder().url("$backend/session").header("Cookie", "session=${cookie.value}").build()
    http.newCall(session).execute().use { JSONObject(it.body?.string().orEmpty()).getString("token") }
}
