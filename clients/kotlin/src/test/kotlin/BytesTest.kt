import tidewire.Message

/** Checks that a message gives its bytes, whichever field carried them, also after it was stored as text. */
fun main() {
    check(parse(""""b64":"AP8="""").bytes?.hex() == "00ff") { "the bytes of b64 are wrong" }
    check(parse(""""text":"\bé"""").bytes?.hex() == "08c3a9") { "the bytes of a text are wrong" }
    check(parse(""""null":true""").bytes == null) { "a tombstone has bytes" }
    check(parse("\"data\":\t[1]\r\n").bytes?.utf8() == "\t[1]\r\n") { "the white space around JSON is lost" }
    for (json in listOf("null", "1e5", "\"data\"", """{"a": [12345678901234567890123, "\u0041\"},"]}""")) {
        val stored = parse(""""data":$json""").toString()
        check(Message.parse(stored).bytes?.utf8() == json) { "the bytes of $json are wrong" }
    }
}

private fun parse(field: String): Message =
    Message.parse("""{"subject":"/t/1","headers":{"data":"no"},"pos":[0,1,1],$field,"ts":1}""")
