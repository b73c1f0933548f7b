import tidewire.Pipeline
import tidewire.SendWindow
import kotlin.time.TestTimeSource

/** Checks the send window and the decisions of a pipeline, without a client. */
fun main() {
    theWindowFollowsTheLink()
    noPublishPassesOneThatWillBeSkipped()
}

private fun theWindowFollowsTheLink() {
    val window = SendWindow()
    window.take(1500)
    window.release(1500, 10)
    check(window.limit == 2048L) { "a window that has kept nothing waiting has grown" }

    window.take(1500)
    check(window.admits(548) && !window.admits(549)) { "the room beside 1,500 bytes is wrong" }
    window.release(1500, 300)
    check(window.limit == 3548L) { "the window is ${window.limit} after a quick answer" }

    fun fill(size: Long, ackedAfterMs: Long?): Long {
        window.take(size)
        window.admits(1L shl 20)
        window.release(size, ackedAfterMs)
        return window.limit
    }
    check(fill(1000, null) == 3548L) { "an error has changed the window" }
    check(fill(1L shl 20, 10) == 256L shl 10) { "the largest window is ${window.limit}" }
    check(fill(1000, 301) == 128L shl 10) { "the window is ${window.limit} after a late answer" }
    repeat(10) { fill(1000, 301) }
    check(window.limit == 2048L) { "the smallest window is ${window.limit}" }
}

private fun noPublishPassesOneThatWillBeSkipped() {
    val pipeline = Pipeline(true, TestTimeSource())
    var id = 0L
    fun send(isBehind: Boolean) = pipeline.begin("/t/1", 10, isBehind).apply { sent(++id) }
    send(isBehind = false).answered(isAcked = true)
    val first = send(isBehind = false)
    val second = send(isBehind = true)
    val storing = pipeline.begin("/t/1", 10, isBehind = true)
    check(storing.follows == id) { "an attempt follows ${storing.follows}" }
    first.answered(isAcked = false)
    check(storing.isObsolete) { "an attempt that was being stored during an error may be sent" }
    storing.cancel()
    send(isBehind = false).answered(isAcked = true)
    check(!pipeline.admits("/t/1", 10)) { "a publish may pass one from before the error" }
    second.answered(isAcked = false)
    send(isBehind = false).answered(isAcked = true)
    check(pipeline.admits("/t/1", 10)) { "the pipelining has not begun again" }
    pipeline.begin("/t/2", 2040, isBehind = false)
    check(!pipeline.admits("/t/1", 10)) { "the window does not count another subject" }
}
