package phonetest

import (
	"encoding/json"
	"maps"
	"os"
	"strings"
	"testing"
)

const annasID, bensID = "5d1c7e02-8b3a-4f6e-9c41-2a7be0d95f13", "0b9f6a44-71d2-4c58-8e03-c6a1f2d7b390"

// A provider has the claim that names users, the payload of a user's first token, and the claims that change later.
type provider struct{ claim, first, later string }

// These tokens are made up, in the providers' shapes. ID stands for the user's id.
var providers = map[string]provider{
	"Supabase": {"sub", `{"sub":"ID","session_id":"s1","user_metadata":{"sub":"ID"}}`,
		`{"session_id":"s2","user_metadata":{"sub":"108234567890123456789"}}`},
	"Auth0": {"sub", `{"sub":"auth0|ID","org_id":"org_1","https://shop.example/tenant":"auth0|ID"}`,
		`{"org_id":"org_2","https://shop.example/tenant":"acme"}`},
	"Firebase": {"user_id", `{"sub":"ID","user_id":"ID","auth_time":1,"provider_id":"anonymous"}`,
		`{"auth_time":2,"provider_id":null,"email":"anna@example.com"}`},
	"Clerk": {"sub", `{"sub":"user_ID","id":"token-1","o":{"id":"org_1"},"tenant":"user_ID"}`,
		`{"id":"token-2","o":{"id":"org_2"},"tenant":"org_2"}`},
	"Keycloak": {"preferred_username", `{"sub":"ID","preferred_username":"ID@example.com","email":"ID@example.com"}`,
		`{"sid":"s2","acr":"2"}`},
	"Cognito": {"sub", `{"sub":"ID","cognito:username":"ID","token_use":"id"}`,
		`{"cognito:username":null,"username":"ID","token_use":"access"}`},
	"Entra":      {"oid", `{"sub":"pairwise-ID","oid":"ID","uti":"u1"}`, `{"uti":"u2"}`},
	"workspaces": {"account", `{"account":"ID","workspace":"ID"}`, `{"workspace":"acme"}`},
}

// Anna fills a store, Ben finds nothing in it, and Anna gets it back with a later token.
const providerScript = `
client {"nodes":["n1"],"store":"phone","tokens":["$jwt(FIRST)"]}
app list l /k/*
n1 accept
n1 welcome
n1 > {"op":"auth","id":"$1","token":"$_"}
n1 < {"op":"authed","id":"$1",NAMED}
n1 > {"op":"sub","id":"$2","subject":"/k/*","state":true}
n1 < {"op":"subbed","id":"$2","subject":"/k/*","state":true,"at":[[0,0,0]]}
n1 < {"op":"msg","subject":"/k/1","pos":[0,1,1],"ts":1,"data":1}
n1 < {"op":"live","subject":"/k/*"}
l shows {"values":[1]}
app pub a /chat/1 {"text":"a","mid":"a"}
n1 > {"op":"pub","id":"$3","subject":"/chat/1","text":"a","mid":"a","sent":"$_"}
app close
a refused {"code":"stored"}
OWNER
client {"nodes":["n2"],"store":"phone","tokens":["$jwt(OTHER)"]}
n2 refuse 502
app list m /k/*
client denied {"code":"other_user"}
m has {"values":[]}
outbox {"pending":[]}
app logout his
his logged_out {"ok":false}
client {"nodes":["n3"],"store":"phone","tokens":["$jwt(LATER)"]}
OFFLINE
n3 accept
n3 welcome
n3 > {"op":"auth","id":"$4","token":"$_"}
n3 < {"op":"authed","id":"$4",NAMED}
n3 > {"op":"pub","id":"$5","subject":"/chat/1","text":"a","mid":"a","sent":"$_","tried":["$_","$_"]}
app logout hers
hers logged_out {"ok":true}
store lacks
`

const shownOffline = `
app list o /k/*
o has {"values":[1]}
app unsub o
outbox {"pending":["a"]}
`

// The client connects again when the node's answer has unlocked the store.
const hiddenOffline = `
client denied {"code":"other_user"}
n3 accept
n3 welcome
n3 > {"op":"auth","id":"$6","token":"$_"}
n3 < {"op":"authed","id":"$6",NAMED}
`

// TestProviders checks that a store of each release opens whole for its owner, and for nobody else, when the other
// claims of her tokens have changed.
func TestProviders(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		a := startApp(t, l)
		for name, p := range providers {
			for _, release := range []string{"0.9.0", "0.10.0", "this"} {
				for nodes, namesClaim := range map[string]bool{"new-nodes": true, "old-nodes": false} {
					// Only a node can tell which of two claims with her id counts, unless one is sub.
					isHidden := name == "workspaces" && (release == "0.10.0" || release == "this" && !namesClaim)
					if !t.Run(name+"/"+release+"/"+nodes, func(t *testing.T) {
						play(t, a, p.script(t, ownerLine(t, release, name), namesClaim, isHidden))
					}) {
						a.kill()
						a = startApp(t, l)
					}
				}
			}
		}
	})
}

func (p provider) script(t *testing.T, owner string, namesClaim, isHidden bool) string {
	payload := func(template, id string) (o object) {
		if err := json.Unmarshal([]byte(strings.ReplaceAll(template, "ID", id)), &o); err != nil {
			t.Fatal(err)
		}
		return o
	}
	first, later := payload(p.first, annasID), payload(p.first, annasID)
	maps.Copy(later, payload(p.later, annasID))
	named := `"user":` + text(first[p.claim])
	if namesClaim {
		named += `,"user_claim":` + text([]string{p.claim})
	}
	offline := shownOffline
	if isHidden {
		offline = hiddenOffline
	}
	return strings.NewReplacer("FIRST", text(first), "LATER", text(later), "OTHER", text(payload(p.first, bensID)),
		"NAMED", named, "OWNER", owner).Replace(strings.Replace(providerScript, "OFFLINE", offline, 1))
}

// ownerLine returns the line that gives a store the owner which a release has stored for Anna. The clients of a release
// all store the same fields, so this is what JavaScript's has written.
func ownerLine(t *testing.T, release, provider string) string {
	var stores map[string]map[string]map[string]string
	content, err := os.ReadFile(testdata + "/../clients/js/test/support/stores-of-releases.json")
	if err == nil {
		err = json.Unmarshal(content, &stores)
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, owner := range stores[release][provider] {
		if strings.HasSuffix(name, "/owner") {
			return "store gets meta " + owner
		}
	}
	if release != "this" {
		t.Fatalf("%s has stored no owner for %s", release, provider)
	}
	return ""
}
