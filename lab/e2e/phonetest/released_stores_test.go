package phonetest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// releasedStore returns the directory that the client of 0.11.0 has written for one of the oldApps.
func releasedStore(l language, name string) string {
	return filepath.Join(testdata, "phones", "stores-of-0.11.0", string(l), name)
}

// An oldApp has used a store without a key.
type oldApp struct {
	token     string // It is empty if the app has no login.
	isOffline bool   // The app has never reached a node, so it has no list, no refusal and no sent request.
}

var oldApps = map[string]oldApp{
	"jwt":      {token: "$jwt:anna"},
	"opaque":   {token: "t-anna"},
	"offline":  {token: "$jwt:anna", isOffline: true},
	"no-login": {},
}

// The old app leaves a list with a later change, a refused publish, a sent request, and a publish without an answer.
const writeOnline = `
app list l /k/*
n1 accept
n1 welcome {"now":5000000}
LOGIN
n1 > {"op":"sub","id":"$2","subject":"/k/*","state":true}
n1 < {"op":"subbed","id":"$2","subject":"/k/*","state":true,"at":[[0,0,0]]}
n1 < {"op":"msg","subject":"/k/1","pos":[0,1,1],"ts":1,"data":1,"headers":{"pad":"$pad:1000"}}
n1 < {"op":"live","subject":"/k/*"}
store has /k/1
n1 < {"op":"msg","subject":"/k/2","pos":[0,1,2],"ts":2,"data":2}
l shows {"values":[1,2]}
app pub x /chat/2 {"text":"x","mid":"x"}
n1 > {"op":"pub","id":"$3","subject":"/chat/2","text":"x","mid":"x","sent":"$_"}
n1 < {"op":"error","id":"$3","code":"forbidden","message":"no"}
x refused {"code":"forbidden"}
app request r /commands/1 {"text":"r","mid":"r","reply_ms":800000000000}
n1 > {"op":"sub","id":"$4","subject":"/replies/anna/r","state":true}
n1 < {"op":"subbed","id":"$4","subject":"/replies/anna/r","at":[[0,0,0]],"state":true}
n1 < {"op":"live","subject":"/replies/anna/r"}
n1 >~ {"op":"unsub","id":"$_","subject":"/replies/anna/r"}
n1 >~ {"op":"pub","id":"$5","subject":"/commands/1","text":"r","mid":"r","sent":"$_"}
n1 < {"op":"acked","id":"$5","partition":0,"offset":1}
n1 > {"op":"sub","id":"$_","subject":"/replies/anna/r","state":true}
store counts {"wait-":1}
app pub a /chat/1 {"text":"a","mid":"a"}
n1 > {"op":"pub","id":"$6","subject":"/chat/1","text":"a","mid":"a","sent":"$_"}
`

const writeOffline = `
app pub a /chat/1 {"text":"a","mid":"a"}
store has "sub":"anna"
`

const writeRest = `
app pub b /chat/1 {"text":"b","mid":"b"}
app request q /chat/1 {"text":"q","mid":"q"}
outbox {"pending":PENDING}
app close
a refused {"code":"stored"}
b refused {"code":"stored"}
`

const login = `n1 > {"op":"auth","id":"$1","token":"$_"}
n1 < {"op":"authed","id":"$1","expires":null,"user":"anna"CLAIM}`

// Ben's token function fails. He gets nothing, and his logout deletes nothing. It fails unless a marker shows that the
// data is another key's.
const benOpens = `
client {"nodes":["n9"],"store":"phone","key":"ben","tokens":["throw"]}
outbox {"pending":[],"refused":[]}
app logout his
his logged_out {}
`

// Anna has everything without a network and without a token.
const annaOpens = `
client {"nodes":["n9"],"store":"phone","key":"anna","tokens":["throw"],"replies":"/replies/anna"}
outbox {"pending":PENDING,"refused":REFUSED}
requests {"queued":QUEUED,"sent":SENT}
app list l /k/*
l has {"values":ROWS}
store keyless none
`

const annaSends = `
client {"nodes":["n1"],"store":"phone","key":"anna",TOKENS"replies":"/replies/anna"}
n1 accept
n1 welcome {"now":5000000}
LOGIN
n1 > {"op":"pub","id":"$2","subject":"/chat/1","text":"a","mid":"a","sent":"$_"TRIED}
n1 < {"op":"acked","id":"$2","partition":0,"offset":2}
n1 > {"op":"pub","id":"$3","subject":"/chat/1","text":"b","mid":"b","sent":"$_"}
`

// The publishes without an owner are refused, so the client connects only for the reply.
const annaListens = `
client {"nodes":["n1"],"store":"phone","key":"anna","replies":"/replies/anna"}
app listen heard
n1 accept
n1 welcome {"now":5000000}
`

const annaGetsHerReply = `
n1 > {"op":"sub","id":"$4","subject":"/replies/anna/r","state":true}
n1 < {"op":"subbed","id":"$4","subject":"/replies/anna/r","at":[[0,0,0]],"state":true}
n1 < {"op":"msg","subject":"/replies/anna/r","pos":[0,1,1],"ts":1,"data":"done"}
n1 < {"op":"live","subject":"/replies/anna/r"}
heard replied {"mid":"r","data":"done"}
`

// script joins the parts of a scenario, and fills in what depends on the old app.
func (o oldApp) script(parts ...string) string {
	words := []string{"PENDING", `["r","a","b","q"]`, "REFUSED", `["x"]`, "SENT", `["r"]`, "ROWS", "[1,2]",
		"TRIED", `,"tried":["$_","$_"]`}
	if o.isOffline {
		words = []string{"PENDING", `["a","b","q"]`, "REFUSED", "[]", "SENT", "[]", "ROWS", "[]", "TRIED", ""}
	}
	words = append(words, "QUEUED", `["q"]`)
	var tokens, auth, claim string
	if strings.HasPrefix(o.token, "$jwt") {
		claim = `,"user_claim":["sub"]`
	}
	if o.token != "" {
		tokens, auth = `"tokens":["`+o.token+`"],`, strings.Replace(login, "CLAIM", claim, 1)
	}
	return strings.NewReplacer(append(words, "TOKENS", tokens, "LOGIN", auth)...).Replace(strings.Join(parts, "\n"))
}

// TestReleasedStores checks that the stores which the clients of 0.11.0 have written move whole to their owner's key.
//
// If TIDEWIRE_TEST_WRITE_STORES names a checkout of that release with built drivers, these write the stores again.
func TestReleasedStores(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		if checkout := os.Getenv("TIDEWIRE_TEST_WRITE_STORES"); checkout != "" {
			writeReleasedStores(t, l, checkout)
		}
		a := startApp(t, l)
		run := func(name, script string) (s *scenario) {
			if !t.Run(name, func(t *testing.T) { s = play(t, a, script) }) {
				t.FailNow()
			}
			return s
		}
		hasBenLoggedOut := func() bool { return a.said("his")[0].Fields["ok"] == true }
		for name, o := range oldApps {
			if o.token == "" { // A store without an owner goes to the first key, but its publishes may be a guest's.
				refusing := strings.NewReplacer("PENDING", `["r"]`, "REFUSED", `["x","a","b","q"]`, "QUEUED", "[]")
				run(name, o.script("store from "+name, refusing.Replace(annaOpens), annaListens, annaGetsHerReply))
				continue
			}
			parts := []string{"store from " + name, benOpens, annaOpens, annaSends}
			if !o.isOffline {
				parts = append(parts, "app listen heard", annaGetsHerReply)
			}
			if run(name, o.script(parts...)); hasBenLoggedOut() {
				t.Errorf("%s: Ben's logout has left data that may be his, without saying so", name)
			}
		}

		// The store fails for ever from one call on, which leaves the files as a crash before that call does.
		const crash = `store from jwt
client {"nodes":["n9"],"store":"phone","key":"anna","faulty":true,"faults":{"fault":"fail","after":%d}}
client denied {"code":"storage"}
app close
store keyless noted`
		calls, isMarked := 0, false
		for run(fmt.Sprint("crash-", calls), oldApps["jwt"].script(fmt.Sprintf(crash, calls), benOpens, annaOpens)).hadKeyless {
			if isMarked && !hasBenLoggedOut() {
				t.Errorf("Ben's logout fails after %d calls, although the move had begun before", calls)
			}
			isMarked = hasBenLoggedOut()
			calls++
		}
		if !isMarked || !hasBenLoggedOut() {
			t.Error("Ben's logout fails although the data is shown to be Anna's")
		}
		if files := keylessItems(releasedStore(l, "jwt")); calls < 3*len(files) {
			t.Errorf("the move of %d files has ended after only %d calls", len(files), calls)
		}
	})
}

func writeReleasedStores(t *testing.T, l language, checkout string) {
	a := startDriver(t, l, filepath.Join(checkout, "testdata", "phones", string(l), "run.sh"))
	for name, o := range oldApps {
		start := writeOnline
		if o.isOffline {
			start = writeOffline
		}
		const client = `client {"nodes":["n1"],"store":"phone","key":"",TOKENS"replies":"/replies/anna"}`
		s := play(t, a, o.script(client, start, writeRest))
		if err := os.RemoveAll(releasedStore(l, name)); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(releasedStore(l, name), os.DirFS(s.store)); err != nil {
			t.Fatal(err)
		}
	}
}
