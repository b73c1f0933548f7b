package refusals

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

var (
	orders, prices = Access{Topic: "orders"}, Access{Topic: "prices"}
	badSignature   = Refusal{Reason: Signature}
	forbidden      = Refusal{Reason: Permission, Access: orders}
)

func stranger(i int) Client {
	return Client{Addr: netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})}
}

// outsider has an address on the internet, so it is no proxy of the operator.
func outsider(i int) Client { return Client{Addr: netip.AddrFrom4([4]byte{203, 0, 113, byte(i)})} }

func user(i int) Client { return Client{Addr: stranger(i).Addr, User: fmt.Sprint("user", i)} }

// A day lets a test act once in each second.
type day struct {
	Tracker
	now  time.Duration
	load Load
}

func (d *day) second() int { return int(d.now / time.Second) }

func (d *day) refuse(from, count int, r Refusal) {
	for i := range count {
		d.Refused(stranger(from+i), r, d.now)
	}
}

func (d *day) serve(from, count int, a Access) {
	for i := range count {
		d.Authenticated(user(from + i).Addr)
		d.Served(user(from+i), a, d.now)
	}
}

// run returns the last verdict, and in how many seconds there was one.
func (d *day) run(seconds int, act func(*day)) (last *Verdict, raised int) {
	for range seconds {
		act(d)
		d.now += time.Second
		last = d.Decide(d.load, d.now)
		if last != nil {
			raised++
		}
	}
	return last, raised
}

func TestOrdinaryDays(t *testing.T) {
	for name, act := range map[string]func(*day){
		"strangers at an idle node": func(d *day) {
			if d.second()%10 == 0 {
				d.refuse(d.second(), 1, badSignature)
			}
		},
		"two strangers in a loop at night, after the last user has left": func(d *day) {
			if d.now == 0 {
				d.serve(0, 1, orders)
			}
			d.Refused(outsider(d.second()%2), badSignature, d.now)
		},
		"one of three users keeps asking for a ticket that has moved": func(d *day) {
			d.load = Load{3, 9}
			d.Refused(user(0), forbidden, d.now)
		},
		"all tokens have expired, and are renewed after five seconds": func(d *day) {
			switch d.second() % 100 {
			case 0:
				d.refuse(0, 500, Refusal{Reason: Expired})
			case 5:
				d.serve(0, 500, orders)
			}
		},
		"three apps in a loop beside quiet connections": func(d *day) {
			d.load = Load{8, 0}
			for range 100 {
				d.refuse(0, 3, badSignature)
			}
		},
		"one user asks for too much in a loop": func(d *day) {
			d.load = Load{20, 19}
			d.Refused(user(0), forbidden, d.now)
		},
		"health checks without a certificate": func(d *day) { d.refuse(0, 3, Refusal{Reason: NoCertificate}) },
		"a third of the arrivals": func(d *day) {
			d.refuse(3*d.second(), 1, badSignature)
			d.serve(3*d.second()+1, 2, orders)
		},
		"more apps in a loop than the sample holds, among many more that are served": func(d *day) {
			d.refuse(0, 2*slots, badSignature)
			d.serve(2*slots+1000*d.second(), 1000, orders)
		},
	} {
		_, raised := new(day).run(300, act)
		if raised > 0 {
			t.Errorf("%s: a verdict in %d seconds", name, raised)
		}
	}
}

func TestMostAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		act  func(*day)
		want Refusal
	}{
		"twenty apps at one address try once": {func(d *day) {
			for i := 0; i < 20 && d.now == 0; i++ {
				d.refuse(0, 1, badSignature)
			}
		}, badSignature},
		"two thirds of the arrivals, and a stranger in a loop": {func(d *day) {
			d.refuse(30*d.second()+1, 20, Refusal{Reason: Issuer, Detail: "theirs"})
			d.serve(30*d.second()+21, 10, orders)
			for range 1000 {
				d.refuse(0, 1, badSignature)
			}
		}, Refusal{Reason: Issuer, Detail: "theirs"}},
		"nobody new gets in, but many are still connected": {func(d *day) {
			d.load = Load{50_000, 90_000}
			d.refuse(10*d.second(), 10, Refusal{Reason: TLS})
		}, Refusal{Reason: TLS}},
		"the first app of a new installation": {func(d *day) { d.Refused(outsider(0), badSignature, d.now) }, badSignature},
		"the key set fails at night, with three apps": {func(d *day) {
			if d.now == 0 {
				d.serve(0, 1, orders)
			}
			d.Refused(outsider(d.second()%3), Refusal{Reason: KeySet}, d.now)
		}, Refusal{Reason: KeySet}},
		"the key set fails behind a proxy that names no client": {func(d *day) {
			if d.now == 0 {
				d.serve(1, 3, orders)
			}
			d.Refused(Client{}, Refusal{Reason: KeySet}, d.now)
		}, Refusal{Reason: KeySet}},
		"one of two permissions matches nobody": {func(d *day) {
			d.load = Load{30, 30}
			for i := range 30 {
				d.Refused(user(i), forbidden, d.now)
			}
			d.serve(0, 30, prices)
		}, forbidden},
		"tokens without a user lack a permission": {func(d *day) {
			d.Authenticated(stranger(0).Addr)
			d.refuse(0, 1, forbidden)
		}, forbidden},
		"wrong tokens beside an anonymous subscription": {func(d *day) {
			d.Served(stranger(0), prices, d.now)
			d.refuse(0, 1, badSignature)
		}, badSignature},
	} {
		d := new(day)
		v, _ := d.run(30, c.act)
		if v == nil || v.Refusal != c.want {
			t.Errorf("%s: the verdict is %+v", name, v)
		}
		v, _ = d.run(int(Window/time.Second), func(*day) {})
		if v != nil {
			t.Errorf("%s: after a minute without refusals the verdict is %+v", name, v)
		}
	}
}

func TestVerdictEndsWhenClientsAreServed(t *testing.T) {
	d := new(day)
	before, _ := d.run(15, func(d *day) { d.refuse(0, 50, badSignature) })
	after, _ := d.run(1, func(d *day) { d.serve(0, 50, orders) })
	if before == nil || after != nil {
		t.Errorf("the verdicts are %+v, and then %+v", before, after)
	}
}

func TestOneStrangerDoesNotKeepAVerdict(t *testing.T) {
	d := new(day)
	act := func(d *day) { d.Refused(outsider(0), badSignature, d.now) }
	before, _ := d.run(15, act)
	d.serve(0, 1, orders)
	_, raised := d.run(200, act)
	if before == nil || raised > 0 {
		t.Errorf("the verdict is %+v, and then there is one in %d seconds", before, raised)
	}
}

func TestAddressesThatMayBeProxies(t *testing.T) {
	for text, want := range map[string]bool{
		"127.0.0.1": true, "::1": true, "10.1.2.3": true, "::ffff:192.168.0.1": true, "100.64.0.1": true, "fd00::1": true, "fe80::1": true,
		"203.0.113.1": false, "::ffff:203.0.113.1": false, "2001:db8::1": false,
	} {
		if isInternal(netip.MustParseAddr(text)) != want {
			t.Errorf("%s: want %t", text, want)
		}
	}
}

// With six or twelve refusals in the window, the number crosses MinRefusals again and again.
func TestVerdictDoesNotFlap(t *testing.T) {
	act := func(d *day) {
		if d.second()%40 == 0 {
			d.refuse(d.second(), 6, badSignature)
		}
	}
	d := new(day)
	d.run(60, act)
	_, raised := d.run(200, act)
	if raised != 200 {
		t.Errorf("a verdict in %d of 200 seconds", raised)
	}
}

func TestTextOfClientsIsQuotedAndBounded(t *testing.T) {
	origin := "\x1b[2J\n\u202e" + strings.Repeat("x", 1<<20)
	v, _ := new(day).run(15, func(d *day) { d.refuse(0, 20, Refusal{Reason: Origin, Detail: origin}) })
	message := v.Message("n1")
	if !strings.Contains(message, `(origin "\x1b[2J\n\u202exxx`) || len(message) > 500 || !strings.HasSuffix(message, Origin.Remedy()) {
		t.Errorf("the message is %.1000q", message)
	}
}
