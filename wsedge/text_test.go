package wsedge_test

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A token that begins with a space keeps it from each kind of publish to each route, but the space after a colon in
// an op is not part of its value.
func TestTextThatBeginsWithWhiteSpace(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	reader, writer := e.Dial(), e.Dial()
	reader.Send(`{"op":"sub","id":1,"subject":"/one/k"}`)
	reader.Next()
	reader.Expect(`{"op":"live","subject":"/one/k"}`)
	stream := e.Source("", "subject", "/one/k")
	stream.Want("subbed")
	stream.Want("live")
	pub := func(value string) {
		writer.Send(`{"op":"pub","id":1,"subject":"/one/k",%s}`, value)
		writer.Next()
	}
	for _, c := range []struct {
		publish func()
		want    string
	}{
		{func() { pub(`"text":" 12"`) }, `"text":" 12"}`},
		{func() { pub(`"data": 13`) }, `"data":13}`},
		{func() { e.Request("POST", "/publish?subject=/one/k", strings.NewReader(" true")) }, `"text":" true"}`},
		{func() { e.Connected(false).Call(`"publish":{"channel":"/one/k","data": 14}`) }, `"data":14}`},
	} {
		c.publish()
		_, history := e.Get("/history?subject=/one/k&limit=1")
		for _, got := range []string{reader.Next().Raw, stream.Next().Raw, history} {
			if !strings.Contains(got, c.want) {
				t.Errorf("got %s, want %s", got, c.want)
			}
		}
	}
}
