package refusals

import (
	"strings"
	"testing"
)

var expired = Refusal{Reason: Expired}

// night returns a node whose apps connected two minutes ago, and have only listened since.
func night(apps int) *day {
	d := &day{load: Load{apps, apps}}
	d.serve(1<<20, apps, orders)
	d.now += 2 * Window
	return d
}

// retry lets the same clients ask every eight seconds.
func retry(clients int, r Refusal) func(*day) {
	return func(d *day) {
		if d.second()%8 == 0 {
			d.refuse(0, clients, r)
		}
	}
}

// Connected apps used to count as at most 100, so 101 tabs outweighed any number of them.
func TestExpiredTokensMustOutnumberTheConnected(t *testing.T) {
	for _, c := range []struct{ apps, tabs int }{{1000, 130}, {1000, 900}, {1000, 1100}, {20_000, 17_000}, {20_000, 23_000}} {
		v, raised := night(c.apps).run(100, retry(c.tabs, expired))
		if c.tabs < c.apps && raised > 0 || c.tabs > c.apps && (v == nil || v.IsAboutNewClients) {
			t.Errorf("%+v: a verdict in %d seconds, at last %+v", c, raised, v)
		}
	}
}

// If they all appear at once, they count as new for a minute. The alert waits for two.
func TestOtherForgottenTabsStopCounting(t *testing.T) {
	for _, r := range []Refusal{badSignature, forbidden, {Reason: NoToken}, {Reason: WebhookDenies, Access: orders}} {
		d := night(1000)
		d.run(60, retry(300, r))
		d.serve(1<<20, 1, orders)
		_, raised := d.run(200, retry(300, r))
		if raised > 0 {
			t.Errorf("%s: a verdict in %d seconds", r.Reason, raised)
		}
	}
}

func TestNewClientsAreRefusedBesideForgottenTabs(t *testing.T) {
	for name, c := range map[string]struct {
		act     func(*day)
		want    Reason
		seconds int
	}{
		"the same apps retry":       {retry(130, badSignature), Signature, 10},
		"one more app each second":  {func(d *day) { d.refuse(0, d.second()-119, badSignature) }, Signature, 130},
		"the webhook is down":       {retry(130, Refusal{Reason: Webhook, Access: orders}), Webhook, 10},
		"nobody has the permission": {func(d *day) { d.refuse(10*d.second(), 10, forbidden) }, Permission, 25},
	} {
		act := func(d *day) {
			d.refuse(1<<16, 300, expired)
			c.act(d)
		}
		d := night(5000)
		d.run(c.seconds, act)
		v, raised := d.run(200, act)
		if raised != 200 || v.Reason != c.want || !strings.Contains(v.Message("n1"), "concerns new clients") {
			t.Errorf("%s: a verdict in %d of 200 seconds, at last %+v", name, raised, v)
		}
	}
}
