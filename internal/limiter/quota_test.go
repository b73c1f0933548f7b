package limiter

import (
	"math/rand/v2"
	"strconv"
	"testing"
)

func TestQuota(t *testing.T) {
	const most = 6400 // a user's quota is 100
	a, b, c := "a", "b", "c"
	var quota Quota[string]
	for _, step := range []struct {
		what string
		who  string
		n    int64
		want bool
	}{
		{"more than there is", a, most + 1, false},
		{"a little", a, 1, true},
		{"up to half", a, most/2 - 1, true},
		{"more than half", a, 1, false},
		{"nothing", a, 0, true},
		{"another user", b, 60, true},
		{"up to the user's quota", b, 40, true},
		{"more than the user's quota", b, 1, false},
		{"a large first request", c, 1000, true},
		{"a second request", c, 1, false},
		{"an unidentified user", "", 2000, true},
		{"the rest", "", 100, true},
		{"a first request when all is used", "d", 1, false},
	} {
		if got := quota.Take(step.who, step.n, most); got != step.want {
			t.Errorf("%s: %v", step.what, got)
		}
	}
	if !quota.Take(a, most, 0) {
		t.Error("refused without a limit")
	}
}

// Whatever eight users take and release, a ninth still gets its quota. Users who have released everything leave
// no entry behind.
func TestFewUsersCannotUseUpAQuota(t *testing.T) {
	const most = 10_000
	type taken struct {
		who string
		n   int64
	}
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		var quota Quota[string]
		var all []taken
		sum := int64(0)
		for range 2000 {
			if i := r.IntN(4 * (len(all) + 1)); i < len(all) {
				quota.Release(all[i].who, all[i].n)
				sum -= all[i].n
				all = append(all[:i], all[i+1:]...)
			} else if k := (taken{strconv.Itoa(r.IntN(8)), r.Int64N(most / 20)}); quota.Take(k.who, k.n, most) {
				all, sum = append(all, k), sum+k.n
			}
			if quota.InUse() != sum || !quota.Allows("ninth", most/userDivisor, most) {
				t.Fatalf("seed %d: %d are taken, %d are counted: %v", seed, sum, quota.InUse(), quota.held)
			}
		}
		for _, k := range all {
			quota.Release(k.who, k.n)
		}
		if quota.InUse() != 0 || len(quota.held) > 0 {
			t.Fatalf("seed %d: %d are left: %v", seed, quota.InUse(), quota.held)
		}
	}
}
