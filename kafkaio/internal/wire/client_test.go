package wire

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/findcoordinator"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/internal/login"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

func TestClientConfig(t *testing.T) {
	for _, brokers := range [][]string{nil, {}, {"host"}, {":9092"}, {"host:"}, {"a:1", ""}} {
		if _, err := NewClient(Config{Brokers: brokers}); err == nil {
			t.Errorf("NewClient accepted the brokers %q", brokers)
		}
	}
}

func dialTest(t *testing.T, cfg Config) (*protocol.Conn, error) {
	t.Helper()
	noLeaks(t)
	if cfg.DialTimeout == 0 {
		cfg.DialTimeout = waitTimeout
	}
	cfg.DialNet = simnet.DialContext
	c, err := NewClient(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	conn, err := c.DialAny(t.Context())
	if err == nil {
		t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

func TestClientDial(t *testing.T) {
	k := kafkatest.Fake(t, kfake.SeedTopics(3, "a"))
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dead := closed.Addr().String()
	_ = closed.Close()
	conn, err := dialTest(t, Config{Brokers: append([]string{dead}, k.Brokers()...)})
	if err != nil {
		t.Fatal(err)
	}
	m, err := RoundTrip(t.Context(), conn, &findcoordinator.Request{Key: "a"})
	if err != nil || m.(*findcoordinator.Response).ErrorCode != 0 {
		t.Fatalf("%+v (%v)", m, err)
	}
	if _, err := dialTest(t, Config{Brokers: []string{dead}}); err == nil || !strings.Contains(err.Error(), dead) || strings.Contains(err.Error(), "advertised") {
		t.Errorf("error %v", err)
	}
	// An address that is not in our configuration comes from the brokers' advertised.listeners. The
	// error must say so.
	c, err := NewClient(Config{Brokers: k.Brokers(), DialNet: simnet.DialContext})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Dial(t.Context(), dead); err == nil || !strings.Contains(err.Error(), "advertised.listeners") {
		t.Errorf("error %v", err)
	}
}

func TestClientVersions(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*kmsg.ApiVersionsResponseApiKey) (keep bool)
		want   string
	}{
		"too new": {func(k *kmsg.ApiVersionsResponseApiKey) bool {
			if k.ApiKey == int16(kmsg.ListOffsets) {
				k.MinVersion, k.MaxVersion = 90, 99
			}
			return true
		}, "no common version of ListOffsets: the broker has v90 to v99"},
		"too old": {func(k *kmsg.ApiVersionsResponseApiKey) bool {
			if k.ApiKey == int16(kmsg.ListOffsets) {
				k.MaxVersion = 3
			}
			return true
		}, "no common version of ListOffsets: the broker has v0 to v3, this program v4 to v7 (Kafka 2.1 or newer is needed)"},
		"Azure Event Hubs without idempotence": {func(k *kmsg.ApiVersionsResponseApiKey) bool {
			switch k.ApiKey { // as of 2025
			case int16(kmsg.Produce):
				k.MaxVersion = 7
			case int16(kmsg.Fetch):
				k.MinVersion, k.MaxVersion = 4, 6
			case int16(kmsg.Metadata):
				k.MaxVersion = 5
			}
			return k.ApiKey != int16(kmsg.InitProducerID)
		}, "Azure Event Hubs, which lacks a request"},
		"missing": {func(k *kmsg.ApiVersionsResponseApiKey) bool {
			return k.ApiKey != int16(kmsg.InitProducerID)
		}, "does not support InitProducerId"},
	} {
		t.Run(name, func(t *testing.T) {
			k := kafkatest.Fake(t)
			k.ControlKey(int16(kmsg.ApiVersions), func(req kmsg.Request) (kmsg.Response, error, bool) {
				res := req.ResponseKind().(*kmsg.ApiVersionsResponse)
				for key := range kmsg.MaxKey {
					if r := kmsg.RequestForKey(int16(key)); r != nil {
						a := kmsg.ApiVersionsResponseApiKey{ApiKey: int16(key), MaxVersion: r.MaxVersion()}
						if c.change(&a) {
							res.ApiKeys = append(res.ApiKeys, a)
						}
					}
				}
				return res, nil, true
			})
			_, err := dialTest(t, Config{Brokers: k.Brokers()})
			var ve *VersionError
			if !errors.As(err, &ve) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error %v", err)
			}
		})
	}
}

// frameGuard checks every frame, wherever the reads cut the stream, and refuses bytes that are no
// frame.
func TestFrameGuard(t *testing.T) {
	good := []byte{0, 0, 0, 2, 1, 2, 0, 0, 0, 0, 0, 0, 0, 1, 9}
	for _, c := range []struct {
		bytes []byte
		ok    bool
	}{
		{good, true},
		{append(slices.Clone(good), "HTTP"...), false},
		{append(slices.Clone(good), 0xff, 0xff, 0xff, 0xff), false},
		{append(slices.Clone(good), 0x15, 3, 3, 0), false},
	} {
		for i := range c.bytes {
			var g frameGuard
			err := g.check(c.bytes[:i])
			if err == nil {
				err = g.check(c.bytes[i:])
			}
			if (err == nil) != c.ok || err != nil && !errors.Is(err, ErrNotKafka) {
				t.Errorf("%x cut at %d: %v", c.bytes, i, err)
			}
		}
	}
}

// If the peer is not Kafka, hangs or closes the connection, dialing returns an error in time,
// without a panic.
func TestClientStrangePeers(t *testing.T) {
	for name, serve := range map[string]func(net.Conn){
		"silent":    func(c net.Conn) { _, _ = c.Read(make([]byte, 1)) },
		"closing":   func(c net.Conn) { _ = c.Close() },
		"http":      func(c net.Conn) { _, _ = c.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n")) },
		"negative":  func(c net.Conn) { _, _ = c.Write([]byte{0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1}) },
		"bad array": func(c net.Conn) { _, _ = c.Write([]byte{0, 0, 0, 10, 0, 0, 0, 1, 0, 0, 0x80, 0, 0, 1}) },
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			done := make(chan struct{})
			go func() {
				defer close(done)
				for {
					c, err := l.Accept()
					if err != nil {
						return
					}
					defer c.Close()
					serve(c)
				}
			}()
			defer func() { _ = l.Close(); <-done }()
			begin := time.Now()
			if _, err := dialTest(t, Config{Brokers: []string{l.Addr().String()}, DialTimeout: 200 * time.Millisecond}); err == nil {
				t.Error("connected")
			}
			if d := time.Since(begin); d > waitTimeout { // far above the DialTimeout, so it hung
				t.Errorf("took %v", d)
			}
		})
	}
}

func TestRoundTripEndsWithItsContext(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t)
		conn, err := dialTest(t, Config{Brokers: k.Brokers()})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		k.ControlKey(int16(kmsg.FindCoordinator), func(kmsg.Request) (kmsg.Response, error, bool) {
			cancel()
			k.SleepControl(func() { <-ctx.Done() })
			return nil, errors.New("cut"), true
		})
		if _, err := RoundTrip(ctx, conn, &findcoordinator.Request{}); !errors.Is(err, context.Canceled) {
			t.Errorf("error %v", err)
		}
	})
}

func TestClientSASL(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "ann", "pw"),
			kfake.Superuser("SCRAM-SHA-256", "bob", "pw"), kfake.Superuser("SCRAM-SHA-512", "cid", "pw"))
		for mech, user := range map[string]string{"PLAIN": "ann", "SCRAM-SHA-256": "bob", "SCRAM-SHA-512": "cid"} {
			for _, password := range []string{"pw", "guess"} {
				_, m, err := login.Security{Mechanism: mech, Username: user, Password: secret.Of(password)}.Build()
				if err != nil {
					t.Fatal(err)
				}
				_, err = dialTest(t, Config{Brokers: k.Brokers(), SASL: m})
				var auth *AuthError
				switch {
				case password == "pw" && err != nil:
					t.Errorf("%s: %v", mech, err)
				case password != "pw" && (!errors.As(err, &auth) || auth.User != user || auth.Mechanism != mech):
					t.Errorf("%s with a wrong password: %v", mech, err)
				case err != nil && strings.Contains(err.Error(), password):
					t.Errorf("the error contains the password: %v", err)
				}
			}
		}
	})
}

// kafka-go's own requests work over the connections of our dialer.
func TestClientDialer(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(3, "a"))
		c, err := NewClient(Config{Brokers: k.Brokers(), DialNet: simnet.DialContext})
		if err != nil {
			t.Fatal(err)
		}
		conn, err := c.Dialer().DialContext(t.Context(), "tcp", AnyBroker)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		brokers, err := conn.Brokers()
		if err != nil || len(brokers) != 1 {
			t.Errorf("%+v (%v)", brokers, err)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		if _, err := c.DialAny(t.Context()); !errors.Is(err, login.ErrClosed) {
			t.Errorf("error %v", err)
		}
	})
}

// A password never appears when a configuration is printed, in whatever format.
func TestSecretStaysSecret(t *testing.T) {
	s := login.Security{Mechanism: "PLAIN", Username: "u", Password: secret.Of("hidden")}
	_, mech, err := s.Build()
	if err != nil {
		t.Fatal(err)
	}
	j, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{SASL: mech}
	for _, out := range []string{
		string(j), fmt.Sprint(s), fmt.Sprintf("%+v", s), fmt.Sprintf("%#v", s), fmt.Sprintf("%s|%q", s.Password, s.Password),
		fmt.Sprintf("%v %+v %#v", mech, mech, mech), fmt.Sprintf("%v %+v", cfg, cfg),
	} {
		if strings.Contains(out, "hidden") {
			t.Errorf("printed: %s", out)
		}
	}
}

// The error of a refused token has the broker's reason, but not the token, which brokers may repeat.
func TestRefusedTokenStaysSecret(t *testing.T) {
	k := kafkatest.Fake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "u", "p"))
	k.ControlKey(int16(kmsg.SASLHandshake), func(req kmsg.Request) (kmsg.Response, error, bool) {
		return req.ResponseKind(), nil, true
	})
	k.ControlKey(int16(kmsg.SASLAuthenticate), func(req kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		res := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		if len(req.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes) > 1 {
			res.SASLAuthBytes = []byte(`{"status":"invalid_token"}`)
		} else {
			res.ErrorCode, res.ErrorMessage = int16(kafka.SASLAuthenticationFailed), kmsg.StringPtr("cannot use hidden")
		}
		return res, nil, true
	})
	_, mech, err := login.Security{Mechanism: login.MechanismOAuthBearer, OAuth: login.OAuth{Token: secret.Of("hidden")}}.Build()
	must(t, err)
	_, err = dialTest(t, Config{Brokers: k.Brokers(), SASL: mech})
	if !IsRefused(err) || !strings.Contains(err.Error(), "invalid_token") || strings.Contains(err.Error(), "hidden") {
		t.Errorf("error %v", err)
	}
}

// A closed client asks for no more tokens.
func TestClientClosesItsMechanism(t *testing.T) {
	issuer := httptest.NewServer(http.NotFoundHandler())
	defer issuer.Close()
	oauth := login.OAuth{TokenURL: issuer.URL, ClientID: "id", ClientSecret: secret.Of("s")}
	_, mech, err := login.Security{Mechanism: login.MechanismOAuthBearer, OAuth: oauth}.Build()
	must(t, err)
	c, err := NewClient(Config{Brokers: []string{"b:1"}, SASL: mech})
	must(t, err)
	must(t, c.Close())
	if _, _, err := mech.Start(t.Context()); !errors.Is(err, login.ErrClosed) {
		t.Errorf("error %v", err)
	}
}
