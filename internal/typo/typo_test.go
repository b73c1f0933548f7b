package typo

import "testing"

func TestNear(t *testing.T) {
	for _, c := range []struct {
		a, b string
		most int
		want bool
	}{
		{"resume", "resume", 0, true}, {"resum", "resume", 1, true}, {"rseume", "resume", 1, false}, {"rseume", "resume", 2, true},
		{"", "ack", 2, false}, {"", "ack", 3, true}, {"cachebuster", "ack", 2, false}, {"acks", "ack", 1, true},
	} {
		if Near(c.a, c.b, c.most) != c.want || Near(c.b, c.a, c.most) != c.want {
			t.Errorf("%q and %q by %d: want %v", c.a, c.b, c.most, c.want)
		}
	}
}

func TestSingle(t *testing.T) {
	for name, want := range map[string]bool{
		"AUTH": true, "AUHT": true, "UATH": true, "AUT": true, "AUTHS": true, "AOTH": true,
		"": false, "AU": false, "HUTA": false, "UAHT": false, "AUHTS": false,
	} {
		if got := Single(name, "AUTH"); got != want {
			t.Errorf("Single(%q, AUTH) = %v", name, got)
		}
	}
}
