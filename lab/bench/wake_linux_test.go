package bench

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The bench itself checks that each phone gets exactly its records.
func TestBenchOfPhonesThatWake(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios, o.ClusterSize, o.Previous, o.Old = "wake", 1, o.Tidewire, o.Tidewire
	r, err := Run(t.Context(), o)
	var want []string
	for _, s := range o.selected() {
		want = append(want, s.Name+" tidewire", s.Name+" "+s.wake.baseline())
	}
	check(t, r, err, want)
	for _, s := range o.selected() {
		for _, target := range s.Targets {
			f := r.figure(s.Name, target.Metric)
			if len(f.Servers) != 2 || target.Over != "" && f.Ratios[target.Over].Median <= 0 {
				t.Errorf("%s lacks %s: %+v", s.Name, target.Metric, f)
			}
		}
	}
	for _, name := range []string{"lone_fetches", "lone_kafka_mb"} {
		if counted, _ := r.spread("wake-2ms-rooms-lone", name, ServerTidewire); counted.Median == 0 {
			t.Errorf("the proxy has counted no %s", name)
		}
	}
	// A delay only makes a phone slower, so this holds on a busy machine too.
	longest, _ := r.spread("wake-far-50", "lone_max_ms", ServerTidewire)
	if longest.Median < 50 {
		t.Errorf("no phone has waited for the proxy: the slowest took %v ms", longest.Median)
	}
}

func TestResumeCheck(t *testing.T) {
	msg := func(key string, n uint64) string {
		return `{"op":"msg","subject":"/t/` + key + `","data":` + string(appendValue(nil, 1, n, MinSize)) + "}"
	}
	const subbed, live = `{"op":"subbed","recovered":true}`, `{"op":"live"}`
	for name, c := range map[string]struct {
		frames    []string
		isOrdered bool
		want      string
	}{
		"whole":             {[]string{subbed, msg("a", 0), msg("a", 1), live}, true, ""},
		"of two partitions": {[]string{subbed, msg("a", 1), msg("a", 0), live}, false, ""},
		"out of order":      {[]string{subbed, msg("a", 1), msg("a", 0), live}, true, "out of order"},
		"repeated":          {[]string{subbed, msg("a", 0), msg("a", 0), live}, false, "repeated"},
		"of another key":    {[]string{subbed, msg("a", 0), msg("ab", 1), live}, true, "wrong"},
		"one too many":      {[]string{subbed, msg("a", 0), msg("a", 1), msg("a", 2), live}, true, "wrong"},
		"one too few":       {[]string{subbed, msg("a", 0), live}, true, "1 of 2"},
		"a gap":             {[]string{subbed, msg("a", 0), `{"op":"gap"}`, msg("a", 1), live}, true, "gap"},
		"not recovered":     {[]string{`{"op":"subbed","recovered":false}`, msg("a", 0), msg("a", 1), live}, true, "gap"},
	} {
		check := newResumeCheck(`/t/a"`, 2, c.isOrdered)
		var isLive bool
		var err error
		for i := 0; i < len(c.frames) && err == nil; i++ {
			isLive, err = check.frame([]byte(c.frames[i]))
		}
		if isLive != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: live %v, error %v", name, isLive, err)
		}
	}
}

func TestRoomCheck(t *testing.T) {
	const subbed, live = `{"op":"subbed","last":50}`, `{"op":"live"}`
	msgs := func(key string, from, to uint64) (frames []string) {
		for n := from; n < to; n++ {
			frames = append(frames, `{"op":"msg","subject":"/t/`+key+`","data":`+string(appendValue(nil, 1, n, MinSize))+"}")
		}
		return frames
	}
	for name, c := range map[string]struct {
		subbed    string
		frames    []string
		want      string
		isCounted bool
	}{
		"the last 50":      {subbed, msgs("a", 10, 60), "", false},
		"the first 50":     {subbed, msgs("a", 0, 50), "wrong", false},
		"one too many":     {subbed, msgs("a", 9, 60), "wrong", false},
		"without the last": {subbed, msgs("a", 10, 59), "49 of 50", false},
		"out of order":     {subbed, append(msgs("a", 11, 60), msgs("a", 10, 11)...), "out of order", false},
		"repeated":         {subbed, append(msgs("a", 10, 30), msgs("a", 29, 60)...), "repeated", false},
		"of another room":  {subbed, msgs("ab", 10, 60), "wrong", false},
		"a gap":            {subbed, append(msgs("a", 10, 30), `{"op":"gap"}`), "gap", true},
		"limited":          {`{"op":"subbed","last":50,"last_limited":"fetches"}`, msgs("a", 30, 60), "fetches", true},
	} {
		check, frames := newRoomCheck("/t/a", true), slices.Concat([]string{c.subbed}, c.frames, []string{live})
		var isLive bool
		var err error
		for i := 0; i < len(frames) && err == nil; i++ {
			isLive, err = check.frame([]byte(frames[i]))
		}
		if isLive != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) ||
			errors.Is(err, errRoomFailed) != c.isCounted {
			t.Errorf("%s: live %v, error %v", name, isLive, err)
		}
	}
}

func TestFolderSize(t *testing.T) {
	dir := filepath.Join(t.TempDir(), keyIndexDir)
	size, err := folderSize(dir)
	if size != 0 || err != nil {
		t.Errorf("a missing folder has %d bytes: %v", size, err)
	}
	err = os.MkdirAll(filepath.Join(dir, "below"), 0o755)
	for _, name := range []string{"a", "below/b"} {
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), make([]byte, 7), 0o600)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	size, err = folderSize(dir)
	if size != 14 || err != nil {
		t.Errorf("two files of 7 bytes have %d: %v", size, err)
	}
}

func TestResumeCheckOfCentrifugo(t *testing.T) {
	reply := func(recovered string, counts ...uint64) []byte {
		text := []byte(`{"id":1,"connect":{}}` + "\n" + `{"id":2,"subscribe":{"publications":[`)
		for _, n := range counts {
			text = append(appendValue(append(text, `{"data":`...), 1, n, MinSize), "},"...)
		}
		return append(text[:len(text)-1], `],"recovered":`+recovered+"}}"...)
	}
	for i, frame := range [][]byte{reply("true", 0, 1), reply("false", 0, 1), reply("true", 0), reply("true", 1, 0)} {
		isLive, err := newResumeCheck("a", 2, true).centrifugoFrame(frame)
		if isWhole := i == 0; isLive != isWhole || (err == nil) != isWhole {
			t.Errorf("%s: live %v, error %v", frame, isLive, err)
		}
	}
}
