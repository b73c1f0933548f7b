package tidewire

import (
	"bytes"
	"log"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestWarningsAreBounded(t *testing.T) {
	var got []string
	w := warnings{show: func(text string) { got = append(got, text) }, shown: map[string]bool{}}
	for i := range 300 {
		w.add("", strconv.Itoa(i)+strings.Repeat("x", 5000))
	}
	if len(got) != 101 || len(w.shown) != 101 || len(got[0]) != 1000 || got[100] != "Further warnings are not shown." {
		t.Fatalf("%d are shown and %d kept; the first has %d bytes", len(got), len(w.shown), len(got[0]))
	}
}

func TestWarningsAreLoggedWithoutAnySetup(t *testing.T) {
	var out bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&out)
	cfg, err := Config{Nodes: []string{"127.0.0.1:1"}}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	cfg.OnWarning("Write type=A|B.")
	if !strings.Contains(out.String(), "Write type=A|B.") {
		t.Fatalf("the log has %q", &out)
	}
}

func TestSinceIsChecked(t *testing.T) {
	for _, o := range []SubOptions{{SinceAgo: -time.Hour}, {SinceAgo: 3600}, {SinceAgo: time.Hour, Since: time.Now()}, {SinceAgo: time.Hour, State: true}} {
		if o.checkSince() == nil {
			t.Errorf("%+v is accepted", o)
		}
	}
}
