package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	webpush "github.com/SherClockHolmes/webpush-go"
)

// knownServices are the browsers' push services. Chromium has its two in components/push_messaging/push_messaging_constants.cc.
const knownServices = "https://fcm.googleapis.com," + // Chromium's stable channel
	"https://jmt17.google.com," + // its other channels, and builds without one
	"https://updates.push.services.mozilla.com," + // Firefox
	"https://*.push.apple.com," + // Safari
	"https://*.notify.windows.com" // Edge

var errNotListed = errors.New("the endpoint is at none of -push-services")

type webPush struct {
	services []string
	options  webpush.Options
}

func newWebPush(services []string, contact, publicKey, privateKey string) *webPush {
	return &webPush{services: services, options: webpush.Options{
		HTTPClient: &http.Client{
			Timeout: 10 * time.Second,
			// A redirect could lead to a host that is not listed.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		Subscriber:      strings.TrimPrefix(contact, "mailto:"), // the library adds it, and Apple refuses it twice
		VAPIDPublicKey:  publicKey,
		VAPIDPrivateKey: privateKey,
		TTL:             int(maxAge.Seconds()),
		Urgency:         webpush.UrgencyHigh,
		RecordSize:      2048, // every message is padded to this size
	}}
}

// send is the sendFunc for browsers. For FCM or APNs, replace it.
func (w *webPush) send(ctx context.Context, device []byte, n notification) (retryAfter time.Duration, err error) {
	var subscription webpush.Subscription
	if err := json.Unmarshal(device, &subscription); err != nil {
		return 0, fmt.Errorf("read the device: %w", err)
	}
	// Users choose their endpoints, and must not make us send requests into our own network.
	if !isListed(subscription.Endpoint, w.services) {
		return 0, errNotListed
	}
	message, _ := json.Marshal(n) // strings always have a form in JSON
	response, err := webpush.SendNotificationWithContext(ctx, message, &subscription, &w.options)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return 0, failed.Err // without the endpoint, which does not belong in a log
	}
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	switch status := response.StatusCode; {
	case status/100 == 2:
		return 0, nil
	case status == http.StatusNotFound || status == http.StatusGone:
		return 0, errGone
	default:
		// Only the text tells a refused contact from changed keys.
		reason, _ := io.ReadAll(io.LimitReader(response.Body, 300))
		return parseRetryAfter(response.Header.Get("Retry-After")), fmt.Errorf("the push service answers %d %q", status, reason)
	}
}

// isListed compares the scheme, the whole host and the port. In a service, * stands for subdomains.
func isListed(endpoint string, services []string) bool {
	u, err := url.Parse(endpoint)
	if err != nil || u.User != nil {
		return false
	}
	for _, service := range services {
		pattern := strings.Replace(regexp.QuoteMeta(strings.TrimSpace(service)), `//\*\.`, `//([a-z0-9-]+\.)+`, 1)
		if matches, _ := regexp.MatchString("^"+pattern+"$", u.Scheme+"://"+u.Host); matches {
			return true
		}
	}
	return false
}

// parseRetryAfter reads seconds or a date. It returns 0 for anything else.
func parseRetryAfter(header string) time.Duration {
	if date, err := http.ParseTime(header); err == nil {
		return time.Until(date)
	}
	seconds, _ := strconv.ParseUint(header, 10, 32) // too large a number gives the largest one
	return time.Duration(seconds) * time.Second
}
