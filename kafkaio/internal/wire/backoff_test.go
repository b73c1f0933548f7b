package wire

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/apiversions"
	"github.com/segmentio/kafka-go/protocol/saslauthenticate"
	"github.com/segmentio/kafka-go/protocol/saslhandshake"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/kafkaio/internal/login"
)

// A loginRig is a client with six brokers that only check logins. Use it in a synctest bubble.
type loginRig struct {
	t        *testing.T
	security login.Security
	file     string // It has the password or the token.
	client   *Client
	// answer returns "accept", "refuse", "busy", "hang up" or "mute". It is only changed between dials.
	answer   func(broker string) string
	attempts atomic.Int32
}

var sixBrokers = []string{"b:0", "b:1", "b:2", "b:3", "b:4", "b:5"}

func always(answer string) func(string) string { return func(string) string { return answer } }

func withLoginRig(t *testing.T, mechanism, answer string, test func(*testing.T, *loginRig)) {
	t.Run(mechanism+" "+answer, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := &loginRig{t: t, file: filepath.Join(t.TempDir(), "secret"), answer: always(answer)}
			must(t, os.WriteFile(r.file, []byte("hidden"), 0o600))
			inFile, err := secret.FromFile(r.file, nil)
			must(t, err)
			r.security = login.Security{Mechanism: mechanism, Username: "u", Password: inFile, RefusalFile: r.file + ".json"}
			if mechanism == login.MechanismOAuthBearer {
				r.security = login.Security{Mechanism: mechanism, OAuth: login.OAuth{Token: inFile}}
			}
			r.restart()
			test(t, r)
			must(t, r.client.Close())
		})
	})
}

func (r *loginRig) restart() {
	_, mech, err := r.security.Build()
	must(r.t, err)
	r.client, err = NewClient(Config{Brokers: sixBrokers, SASL: mech, DialNet: func(_ context.Context, _, addr string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go r.serve(theirs, r.answer(addr))
		return ours, nil
	}})
	must(r.t, err)
}

func (r *loginRig) serve(conn net.Conn, answer string) {
	defer conn.Close()
	for {
		version, id, _, req, err := protocol.ReadRequest(conn)
		if err != nil {
			return
		}
		var res protocol.Message = &saslhandshake.Response{}
		switch req.(type) {
		case *apiversions.Request:
			versions := &apiversions.Response{}
			for _, key := range slices.Concat(neededKeys, neededSASLKeys) {
				versions.ApiKeys = append(versions.ApiKeys, apiversions.ApiKeyResponse{ApiKey: int16(key), MaxVersion: 20})
			}
			res = versions
		case *saslauthenticate.Request:
			r.attempts.Add(1)
			switch answer {
			case "mute":
				_, _ = io.Copy(io.Discard, conn)
				return
			case "hang up":
				return
			case "accept":
				res = &saslauthenticate.Response{}
			case "busy":
				res = &saslauthenticate.Response{ErrorCode: int16(kafka.SASLAuthenticationFailed), ErrorMessage: "Too many connects"}
			default:
				time.Sleep(100 * time.Millisecond) // Kafka delays a refusal too.
				res = &saslauthenticate.Response{ErrorCode: int16(kafka.SASLAuthenticationFailed)}
			}
		}
		_ = protocol.WriteResponse(conn, version, id, res)
	}
}

// dial opens two connections to each broker at the same time, and counts the results.
func (r *loginRig) dial(brokers ...string) (accepted, refused int) {
	results := make([]error, 2*len(brokers))
	var wg sync.WaitGroup
	for i := range results {
		wg.Go(func() {
			conn, err := r.client.Dial(r.t.Context(), brokers[i/2])
			if err == nil {
				_ = conn.Close()
			}
			results[i] = err
		})
	}
	wg.Wait()
	for _, err := range results {
		if err == nil {
			accepted++
		} else if IsRefused(err) {
			refused++
		}
	}
	return accepted, refused
}

// keepDialling dials each second.
func (r *loginRig) keepDialling(d time.Duration, brokers ...string) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		r.dial(brokers...)
	}
}

func (r *loginRig) wantAccepted(brokers ...string) {
	r.t.Helper()
	accepted, _ := r.dial(brokers...)
	if accepted != 2*len(brokers) {
		r.t.Errorf("%d of %d logins have succeeded", accepted, 2*len(brokers))
	}
}

// A wrong credential is sent a few times, however many connections want it. A new one is sent at once.
func TestRefusedCredentialIsPaused(t *testing.T) {
	for _, c := range []struct {
		mechanism, answer string
		most              int32
	}{{"PLAIN", "refuse", 6}, {"PLAIN", "hang up", 8}, {"SCRAM-SHA-256", "refuse", 8}, {"OAUTHBEARER", "refuse", 8}} {
		withLoginRig(t, c.mechanism, c.answer, func(t *testing.T, r *loginRig) {
			r.keepDialling(100*time.Second, sixBrokers...)
			_, refused := r.dial(sixBrokers...)
			before := r.attempts.Load()
			if before < 3 || before > c.most || refused != 2*len(sixBrokers) {
				t.Errorf("%d attempts, and %d dials report the refusal", before, refused)
			}
			must(t, os.WriteFile(r.file, []byte("new"), 0o600))
			time.Sleep(time.Second)
			r.dial(sixBrokers...)
			if r.attempts.Load() != before+1 {
				t.Errorf("%d attempts with the new credential", r.attempts.Load()-before)
			}
		})
	}
}

// A password is changed in the directory while the node runs.
func TestOutdatedCredentialIsPaused(t *testing.T) {
	withLoginRig(t, "PLAIN", "accept", func(t *testing.T, r *loginRig) {
		r.wantAccepted(sixBrokers...)
		time.Sleep(time.Hour)
		r.answer = always("refuse")
		r.attempts.Store(0)
		r.keepDialling(100*time.Second, sixBrokers...)
		if r.attempts.Load() > 7 {
			t.Errorf("%d attempts", r.attempts.Load())
		}
	})
}

func TestBriefTroubleCausesABriefPause(t *testing.T) {
	for answer, pause := range map[string]time.Duration{"refuse": 20 * time.Second, "hang up": 20 * time.Second, "busy": 0, "mute": 0} {
		withLoginRig(t, "PLAIN", answer, func(_ *testing.T, r *loginRig) {
			r.keepDialling(10*time.Second, sixBrokers...)
			r.answer = always("accept")
			time.Sleep(pause)
			r.wantAccepted(sixBrokers...)
		})
	}
}

func TestFaultyBrokersDoNotPauseOthers(t *testing.T) {
	for _, answer := range []string{"refuse", "mute"} {
		withLoginRig(t, "PLAIN", answer, func(t *testing.T, r *loginRig) {
			faulty := sixBrokers[:2]
			r.answer = func(broker string) string {
				if slices.Contains(faulty, broker) {
					return answer
				}
				return "accept"
			}
			r.keepDialling(3*time.Minute, faulty...)
			accepted, _ := r.dial(sixBrokers...)
			if accepted != 8 {
				t.Errorf("%d of 8 logins at healthy brokers have succeeded", accepted)
			}
			r.answer = always("accept")
			time.Sleep(2 * time.Second)
			r.wantAccepted(faulty...)
		})
	}
}

func TestPauseOutlastsARestartLoop(t *testing.T) {
	withLoginRig(t, "PLAIN", "refuse", func(t *testing.T, r *loginRig) {
		for start := range 60 {
			r.restart()
			r.keepDialling(time.Second, "b:0")
			if start == 1 && r.attempts.Load() != 2 {
				t.Error("the first restart has not ended the pause")
			}
		}
		stored, err := os.ReadFile(r.security.RefusalFile)
		must(t, err)
		_, err = r.client.Dial(t.Context(), "b:0")
		if r.attempts.Load() > 5 || strings.Contains(string(stored), "hidden") || !strings.Contains(fmt.Sprint(err), r.security.RefusalFile) {
			t.Errorf("%d attempts, the file has %s, error %v", r.attempts.Load(), stored, err)
		}
		r.answer, r.security.Password = always("accept"), secret.Of("new")
		r.restart()
		time.Sleep(time.Minute) // The file cannot tell that the password is new.
		r.wantAccepted("b:0")
		must(t, r.client.Close())
		_, err = os.Stat(r.security.RefusalFile)
		if !os.IsNotExist(err) {
			t.Errorf("the file is still there: %v", err)
		}
	})
}
