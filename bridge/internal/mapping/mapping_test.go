package mapping

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

func TestMappingKeys(t *testing.T) {
	record := port.Record{Key: []byte("o/7"), Headers: []port.Header{{Key: "region", Value: []byte("eu")}, {Key: "region", Value: []byte("us")}, {Key: "none", Value: nil}},
		Value: []byte(`{"customerId":42,"who":{"na.me":1,"name":"J\u00f6rg \"x\"","gone":null},"path":"a/b","empty":"","\u0079es":true,"list":[1],"customerId":12345678901234567890}`)}
	for template, want := range map[string]string{
		"${value.customerId}/${key}":           "12345678901234567890/o/7",
		"${header.region}-${value.yes}":        "us-true",
		"by/${value.who.name}/end":             `by/Jörg "x"/end`,
		"${key}":                               "", // A key with a slash would be in other clients' subjects.
		"${key}/${value.yes}":                  "",
		"${value.path}":                        "",
		"${value.empty}":                       "",
		"${value.list}":                        "",
		"${value.who}":                         "",
		"${value.who.gone}":                    "",
		"${value.who.name.x}":                  "",
		"${value.nobody}/${key}":               "",
		"${header.none}":                       "",
		"${header.nobody}":                     "",
		"${value.customerId}-${value.missing}": "",
		"${value.yes}-${key}":                  "", // The segment true-o could belong to another client.
	} {
		m, err := ParseMapping(" out = orders:" + template)
		if err != nil {
			t.Fatal(err)
		}
		keys := m.appendKeys(nil, record)
		if string(bytes.Join(keys, nil)) != want || (len(keys) == 1) != (want != "") || m.Name != "out" || m.Source != "orders" {
			t.Errorf("%s: %q, want %q", template, keys, want)
		}
	}
	for _, value := range []string{"", "7", "{", `"x"`, "[]", "\x00\x00"} {
		m, _ := ParseMapping("out=orders:${value.a}")
		if keys := m.appendKeys(nil, port.Record{Value: []byte(value)}); len(keys) > 0 {
			t.Errorf("%q has the keys %q", value, keys)
		}
	}
	for _, bad := range []string{"", "out", "out=orders", "out=orders:", "out=orders:all", "out=orders:${key", "a b=orders:${key}", "out=o/x:${key}", "orders=orders:${key}",
		"out=orders:${value}", "out=orders:${value.}", "out=orders:${value.a..b}", "out=orders:${header}", "out=orders:${claim.sub}",
		"out=orders:${value.a}${key}", "out=orders:${value.a[*].b}/${value.a[*].c}", "out=orders:${value.a[*].b[*]}", "out=orders:${value[*].a}",
		"out=orders:${value.a[*]b}", "out=orders:${value.a[*].}", "out=orders:${value.[*]}", "out=orders:${value.a[0]}", "out=orders:${key[*]}"} {
		if m, err := ParseMapping(bad); err == nil {
			t.Errorf("%q: %+v", bad, m)
		}
	}
}

// Whatever a mapping and a record contain, no key reaches another client's subjects.
func FuzzMapping(f *testing.F) {
	f.Add("out=orders:${value.a.b}/${header.h}", []byte(`{"a":{"b":"\u002f"}}`), []byte("h"))
	f.Add("out=orders:${value.a[*].b}/${key}", []byte(`{"a":[{"b":"\u002f"},{"b":1},2,{}]}`), []byte("h"))
	f.Add("out+state=orders:${a.b[desc]}/${header.h[asc]}/${key}", []byte(`{"a":{"b":"\u002f"}}`), []byte("/"))
	f.Fuzz(func(t *testing.T, text string, value, header []byte) {
		m, err := ParseMapping(text)
		if err != nil {
			return
		}
		slashes := strings.Count(text[strings.IndexByte(text, ':'):], "/")
		for _, key := range m.appendKeys(nil, port.Record{Key: []byte("k"), Value: value, Headers: []port.Header{{Key: "h", Value: header}}}) {
			if strings.Count(string(key), "/") > slashes {
				t.Errorf("%q of %q: %q", text, value, key)
			}
		}
	})
}

func BenchmarkMappingKey(b *testing.B) {
	m, err := ParseMapping("by-customer=orders:${value.customerId}/${key}")
	if err != nil {
		b.Fatal(err)
	}
	r := port.Record{Key: []byte("o1"), Value: []byte(`{"id":12345,"customerId":42,"state":"PAID","lines":[{"sku":"abc","count":3,"price":"12.50"}],"note":"at the door","total":136.5}`)}
	var keys [][]byte
	b.ReportAllocs()
	for b.Loop() {
		if keys = m.appendKeys(keys[:0], r); len(keys) != 1 {
			b.Fatal("no key")
		}
	}
}

func TestMappingOfArrays(t *testing.T) {
	var many []string
	for i := range 2 * ledger.MaxKeys {
		many = append(many, fmt.Sprint(i))
	}
	r := port.Record{Key: []byte(`{"ids":[1]}`), Value: fmt.Appendf(nil, `{"shop":"s","m":[{"id":1},{"id":"a/b"},{"no":1},{"id":2,"who":{"id":3}},{"id":"1"},7,{"id":null}],"tags":["x","y","x"],"none":[],"many":[%s]}`, strings.Join(many, ",")),
		Headers: []port.Header{{Key: "h", Value: []byte("h")}}}
	for template, want := range map[string][]string{
		"${value.m[*].id}/${key}":         {`1/{"ids":[1]}`, `2/{"ids":[1]}`},
		"${value.shop}/${value.m[*].id}":  {"s/1", "s/2"},
		"${value.m[*].who.id}":            {"3"},
		"${value.tags[*]}/${header.h}":    {"x/h", "y/h"},
		"${value.tags[*]}/${header.none}": nil,
		"${key.ids[*]}":                   {"1"},
		"${value.none[*]}":                nil,
		"${value.shop[*]}":                nil,
		"${value.missing[*]}":             nil,
		"${value.many[*]}":                many[:ledger.MaxKeys+1],
	} {
		m, err := ParseMapping("out=orders:" + template)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, key := range m.appendKeys(nil, r) {
			got = append(got, string(key))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", template, got, want)
		}
	}
}

// A node copies another node's cache only if their mappings have the same fingerprint, also during a rolling upgrade.
// The expected text is the one that all releases produce.
func TestFingerprintIsThatOfEarlierReleases(t *testing.T) {
	m, err := ParseMapping("mine+state=orders:${value.who[*].id}/${header.h}/${key}")
	if err != nil {
		t.Fatal(err)
	}
	const want = `bridge.Mapping{Name:"mine", Source:"orders", parts:[]bridge.keyPart{bridge.keyPart{text:"", from:0x76, header:"", path:[]string{"who"}, each:true, inner:[]string{"id"}}, bridge.keyPart{text:"/", from:0x0, header:"", path:[]string(nil), each:false, inner:[]string(nil)}, bridge.keyPart{text:"", from:0x68, header:"h", path:[]string(nil), each:false, inner:[]string(nil)}, bridge.keyPart{text:"/", from:0x0, header:"", path:[]string(nil), each:false, inner:[]string(nil)}, bridge.keyPart{text:"", from:0x6b, header:"", path:[]string(nil), each:false, inner:[]string(nil)}}, keys:true, values:true, each:true, state:true}`
	if got := m.Fingerprint(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
