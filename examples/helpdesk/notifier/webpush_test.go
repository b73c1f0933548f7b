package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	webpush "github.com/SherClockHolmes/webpush-go"
	"github.com/golang-jwt/jwt/v5"
)

// This test only compares texts, and sends nothing.
func TestKnownServicesAndLookAlikes(t *testing.T) {
	for endpoint, want := range map[string]bool{
		"https://fcm.googleapis.com/fcm/send/a":                true,
		"https://updates.push.services.mozilla.com/wpush/v2/a": true,
		"https://jmt17.google.com/fcm/send/a":                  true,
		"https://fcm.googleapis.com/preprod/wp/a":              true,
		"https://web.push.apple.com/a":                         true,
		"https://wns2-by3p.notify.windows.com/w/?token=a":      true,

		"http://fcm.googleapis.com/a":               false,
		"https://fcm.googleapis.com:8443/a":         false,
		"https://fcm.googleapis.com.example.com/a":  false,
		"https://fcm.googleapis.com@example.com/a":  false,
		"https://user@fcm.googleapis.com/a":         false,
		"https://fcmxgoogleapis.com/a":              false,
		"https://a.fcm.googleapis.com/a":            false,
		"https://script.google.com/fcm/send/a":      false,
		"https://storage.googleapis.com/a":          false,
		"https://fcm.googleapis.cоm/a":              false, // with a Cyrillic letter
		"https://webpush.apple.com/a":               false,
		"https://.push.apple.com/a":                 false,
		"https://example.com/.push.apple.com":       false,
		"https://example.com#.push.apple.com":       false,
		"https://example.com?.push.apple.com":       false,
		`https://example.com\.push.apple.com`:       false,
		"https://example.com／.push.apple.com":       false,
		"https://[2001:db8::1%25.push.apple.com]/a": false,
		"https:fcm.googleapis.com":                  false,
		"//fcm.googleapis.com/a":                    false,
		"":                                          false,
	} {
		if got := isListed(endpoint, strings.Split(knownServices, ",")); got != want {
			t.Errorf("%q is listed: %t, want %t", endpoint, got, want)
		}
		if isListed(endpoint, []string{""}) {
			t.Errorf("an empty list has %q", endpoint)
		}
	}
}

func TestStrangeRetryAfter(t *testing.T) {
	now := time.Now()
	for header, want := range map[string]time.Duration{
		"": minBackoff, "-1": minBackoff, "soon": minBackoff, "Thu, 01 Jan 1970 00:00:00 GMT": minBackoff, "99999999999999999999": maxAge,
	} {
		if got := (progress{}).failed(now, parseRetryAfter(header)).NotBefore.Sub(now); got != want {
			t.Errorf("Retry-After: %s gives a wait of %s, want %s", header, got, want)
		}
	}
}

// sendAs sends one notification to Ben's phone, with another contact than the desk's.
func (d *desk) sendAs(contact string) error {
	keys := d.sender.options
	sender := newWebPush(d.sender.services, contact, keys.VAPIDPublicKey, keys.VAPIDPrivateKey)
	sender.options.HTTPClient = keys.HTTPClient
	device, err := json.Marshal(webpush.Subscription{Endpoint: d.service + "/ben/phone", Keys: webpush.Keys{Auth: "AAAAAAAAAAAAAAAAAAAAAA", P256dh: keys.VAPIDPublicKey}})
	if err != nil {
		d.Fatal(err)
	}
	_, err = sender.send(context.Background(), device, notification{})
	return err
}

// Apple's service refuses a subject such as mailto:mailto:help@example.com, which the others accept.
func TestTheContactMayBeAnAddressOrAURL(t *testing.T) {
	deskTest(t, func(d *desk) {
		for contact, want := range map[string]string{
			"help@example.com": "mailto:help@example.com", "mailto:help@example.com": "mailto:help@example.com", "https://example.com": "https://example.com",
		} {
			d.answer("ben/phone", func(_ http.ResponseWriter, r *http.Request) {
				token, _, _ := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "vapid t="), ",")
				var claims jwt.RegisteredClaims
				_, _, err := jwt.NewParser().ParseUnverified(token, &claims)
				if err != nil || claims.Subject != want {
					d.Errorf("%s gives the subject %q, %v", contact, claims.Subject, err)
				}
			})
			err := d.sendAs(contact)
			if err != nil {
				d.Error(err)
			}
		}
	})
}

// A refused contact and a changed key have the same status, so the operator needs the service's own words.
func TestTheErrorHasTheReasonOfThePushService(t *testing.T) {
	deskTest(t, func(d *desk) {
		d.answer("ben/phone", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, "BadJwtToken\n"+strings.Repeat("x", 10_000))
		})
		err := d.sendAs("help@localhost")
		if err == nil || !strings.Contains(err.Error(), `403 "BadJwtToken\n`) || len(err.Error()) > 400 {
			d.Errorf("the error is %.500v", err)
		}
	})
}
