package main

import (
	"strings"
	"testing"
	"time"
)

// This test only compares texts, and sends nothing.
func TestKnownServicesAndLookAlikes(t *testing.T) {
	for endpoint, want := range map[string]bool{
		"https://fcm.googleapis.com/fcm/send/a":                true,
		"https://updates.push.services.mozilla.com/wpush/v2/a": true,
		"https://web.push.apple.com/a":                         true,
		"https://wns2-by3p.notify.windows.com/w/?token=a":      true,

		"http://fcm.googleapis.com/a":               false,
		"https://fcm.googleapis.com:8443/a":         false,
		"https://fcm.googleapis.com.example.com/a":  false,
		"https://fcm.googleapis.com@example.com/a":  false,
		"https://user@fcm.googleapis.com/a":         false,
		"https://fcmxgoogleapis.com/a":              false,
		"https://a.fcm.googleapis.com/a":            false,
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
