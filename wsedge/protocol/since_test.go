package protocol

import (
	"strings"
	"testing"
	"time"
)

func TestSetStartTime(t *testing.T) {
	const second, hour, ignored = 1_800_000_000_000, 3_600_000, -1 // The first is 2027-01-15T08:00:00Z.
	for _, c := range []struct {
		text    string
		op      Op
		want    int64
		warning string
	}{
		{text: "1h", want: second - hour},
		{text: "1d12h", want: second - 36*hour},
		{text: "0.5d", want: second - 12*hour},
		{text: "99999999999999d", want: 0},
		{text: "0", want: 0},
		{text: "1799999999123", want: second - 877},
		{text: "1.799999999123E12", want: second - 877},
		{text: "1799999999.5", want: second - 500, warning: "seconds"},
		{text: "2027-01-15T07:00:00.007Z", want: second - hour + 7},
		{text: "2027-01-15T08:00:00 01:00", want: second - hour},
		{text: "2027-01-15 08:00:00+01:00", want: second - hour},
		{text: "0001-01-01T00:00:00Z", want: 0},
		{text: "1800000001000", want: second + 250},
		{text: "1800000000000000000", want: second + 250, warning: "future"},
		{text: "", want: ignored},
		{text: "null", want: ignored},
		{text: "3600", want: ignored, warning: "such as 90s"},
		{text: "-1h", want: ignored, warning: "such as 90s"},
		{text: "2 days", want: ignored, warning: "such as 90s"},
		{text: "2027-01-15T07:00:00", want: ignored, warning: "zone"},
		{text: "1h", op: Op{State: true}, want: ignored, warning: "leave out state"},
		{text: "1h", op: Op{History: 5}, want: second - hour, warning: "history was ignored"},
		{text: "1h", op: Op{Resumed: true, Resume: Vector{{}}}, want: ignored},
		{text: "1h", op: Op{Resumed: true}, want: second - hour},
	} {
		c.op.SetStartTime(c.text, time.UnixMilli(second+250))
		got, warning := c.op.StartTime.At, strings.Join(c.op.Warnings.List(), " ")
		if !c.op.StartTime.IsSet() {
			got = ignored
		}
		if got != c.want || !strings.Contains(warning, c.warning) || c.warning == "" && warning != "" {
			t.Errorf("%q: %d and %q, want %d and %q", c.text, got, warning, c.want, c.warning)
		}
	}
}

// A since is either applied, with a time that Kafka accepts, or causes a warning.
func FuzzSetStartTime(f *testing.F) {
	for _, text := range []string{"1h", "36500d2562047h", "1799999999.5", "9e99", "2027-01-15 08:00:00 01:00"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var op Op
		op.SetStartTime(text, time.UnixMilli(1_800_000_000_000))
		isSilent := !op.StartTime.IsSet() && op.Warnings.List() == nil
		if op.StartTime.At < 0 || op.StartTime.At > op.StartTime.Asked || isSilent != (text == "" || text == "null") {
			t.Errorf("%q: %+v, %q", text, op.StartTime, op.Warnings.List())
		}
	})
}
