package tidewire_test

import (
	"fmt"
	"strings"
	"testing"
)

// watchedRequests returns a scenario in which 64 requests are watched, and a 65th has just been acknowledged.
func watchedRequests() string {
	lines := []string{`client {"nodes":["n1"],"replies":"/r/a"}`}
	for i := range 65 {
		add := func(text string) { lines = append(lines, strings.ReplaceAll(text, "#", fmt.Sprint(i))) }
		add(`app request r# /commands/7 {"data":1,"mid":"#"}`)
		if i == 0 {
			add("n1 accept\nn1 welcome\n" + `n1 > {"op":"sub","id":"$c","subject":"/r/a/0","state":true}`)
			add(becomesLive("$c", 0) + `n1 > {"op":"unsub","id":"$_","subject":"/r/a/0"}`)
		}
		add(`n1 > {"op":"pub","id":"$p#","subject":"/commands/7","data":1,"mid":"#","sent":"$_"}`)
		add(`n1 < {"op":"acked","id":"$p#","partition":0,"offset":#}`)
		if i < 64 {
			add(`n1 > {"op":"sub","id":"$s#","subject":"/r/a/#","state":true}` + "\n" + becomesLive("$s#", i) + "wait 10")
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

func becomesLive(id string, request int) string {
	return fmt.Sprintf(`n1 < {"op":"subbed","id":%[1]q,"subject":"/r/a/%[2]d","at":[[0,0,0]],"state":true}
n1 < {"op":"live","subject":"/r/a/%[2]d"}
`, id, request)
}

// The connection for the subscription to all replies is never accepted. The request that has given up its watch for
// the 65th gets another turn all the same.
func TestRepliesAreWatchedInTurns(t *testing.T) {
	script := watchedRequests() + `n1 > {"op":"unsub","id":"$u","subject":"/r/a/0"}
n1 < {"op":"unsubbed","id":"$u","subject":"/r/a/0","reason":"asked"}
n1 > {"op":"sub","id":"$s64","subject":"/r/a/64","state":true}
` + becomesLive("$s64", 64) + `n1 > {"op":"unsub","id":"$_","subject":"/r/a/1"} after 1000
n1 > {"op":"sub","id":"$_","subject":"/r/a/0","state":true}
app close`
	for i := range 65 {
		script += fmt.Sprintf("\nr%d refused {\"code\":\"uncertain\"}", i)
	}
	play(t, script)
}
