package phonetest

// The lines of a scenario that are about the device: its login, its store, its outbox and its holds.

import (
	"encoding/base64"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var jwtPlaceholder = regexp.MustCompile(`\$jwt:\w+|\$jwt\(.*?\)`)

// withJWTs replaces each $jwt:NAME with a token whose sub is NAME, and each $jwt(JSON) with one that has this payload.
// Nobody checks its signature.
func withJWTs(script string) string {
	part := func(o object) string { return base64.RawURLEncoding.EncodeToString([]byte(text(o))) }
	return jwtPlaceholder.ReplaceAllStringFunc(script, func(found string) string {
		if payload, ok := strings.CutPrefix(strings.TrimSuffix(found, ")"), "$jwt("); ok {
			return part(object{"alg": "HS256"}) + "." + base64.RawURLEncoding.EncodeToString([]byte(payload)) + ".c2ln"
		}
		// The name puts the two letters into the payload in which URL-safe Base64 differs.
		claims := object{"sub": strings.TrimPrefix(found, "$jwt:"), "name": "???~~~"}
		return part(object{"alg": "HS256"}) + "." + part(claims) + ".c2ln"
	})
}

func (s *scenario) tokenFile() string { return filepath.Join(s.folder, "token") }

// setToken replaces the file in one step, because an empty one means that nobody is logged in.
func (s *scenario) setToken(token string) error {
	next := s.tokenFile() + ".new"
	if err := os.WriteFile(next, []byte(token), 0o600); err != nil {
		return err
	}
	return os.Rename(next, s.tokenFile())
}

// keyTag finds what a client adds to the names of a key's entries.
var keyTag = regexp.MustCompile(`u[0-9a-f]{16}`)

// fileName returns the name of an entry of the latest client's key. A name that begins with / is one without a key.
func (s *scenario) fileName(name string) string {
	if plain, isKeyless := strings.CutPrefix(name, "/"); isKeyless || s.key == "" {
		return plain
	}
	hash := fnv.New64a()
	hash.Write([]byte(s.key))
	tag := fmt.Sprintf("u%016x", hash.Sum64())
	if rest, isList := strings.CutPrefix(name, "list-"); isList {
		return "list-" + tag + rest
	}
	return tag + name
}

// unkey renames the entries of a store's only key, as if a release without keys had written them to the store into.
func unkey(store, into string) error {
	entries, err := os.ReadDir(store)
	for _, entry := range entries {
		plain := keyTag.ReplaceAllString(entry.Name(), "")
		err = errors.Join(err, os.Rename(filepath.Join(store, entry.Name()), filepath.Join(into, plain)))
	}
	return err
}

func keylessItems(store string) []string {
	files, _ := filepath.Glob(filepath.Join(store, "*")) // The pattern is valid.
	return slices.DeleteFunc(files, func(file string) bool { return keyTag.MatchString(filepath.Base(file)) })
}

// refusedWithoutKey checks that no client can be made with these options, and that the message names the option.
func (s *scenario) refusedWithoutKey(options object) error {
	before := len(s.app.said("client", "refused"))
	s.connect(options)
	s.hasApp = false
	refusals := s.app.said("client", "refused")[before:]
	if len(refusals) != 1 || !strings.Contains(fmt.Sprint(refusals[0].Fields["message"]), "storeKey") {
		return fmt.Errorf("the refusals are %v", refusals)
	}
	return nil
}

// inStore waits until some entry of the store has a text, or none, or until there are so many
// entries; or it writes entries, or checks those without a key.
func (s *scenario) inStore(what, rest string) error {
	switch what {
	case "has":
		s.app.until("to store "+rest, func() bool { return s.isStored(rest) })
	case "lacks":
		s.app.until("to delete "+rest, func() bool { return !s.isStored(rest) })
	case "counts":
		want := s.parse(rest)
		s.app.untilRight("to have the entries "+rest, func() error {
			got := object{}
			for prefix := range want {
				files, _ := filepath.Glob(filepath.Join(s.store, s.fileName(prefix)+"*"))
				got[prefix] = float64(len(files))
			}
			return s.vars.match(want, got)
		})
	case "gets":
		name, content, _ := strings.Cut(rest, " ")
		file := filepath.Join(s.store, s.fileName(name))
		return errors.Join(os.MkdirAll(s.store, 0o700), os.WriteFile(file, []byte(content), 0o600))
	case "from":
		s.store = filepath.Join(s.folder, "phone")
		return os.CopyFS(s.store, os.DirFS(releasedStore(s.app.language, rest)))
	case "keyless":
		left := keylessItems(s.store)
		if rest == "noted" {
			s.hadKeyless = len(left) > 0
		} else if len(left) > 0 {
			return fmt.Errorf("these entries have no key: %v", left)
		}
	default:
		return errors.New("no such line")
	}
	return nil
}

func (s *scenario) isStored(part string) bool {
	files, _ := filepath.Glob(filepath.Join(s.store, "*"))
	return slices.ContainsFunc(files, func(file string) bool {
		content, err := os.ReadFile(file) // it may have been deleted
		return err == nil && strings.Contains(strings.ReplaceAll(string(content), `\/`, "/"), part)
	})
}

// awaitOutbox waits until the pending and the refused publishes have these mids.
func (s *scenario) awaitOutbox(want object) {
	s.app.untilRight("to have the outbox "+text(want), func() error {
		got := object{}
		for verb := range want {
			s.app.do(verb, "outbox", "", nil)
			events := s.app.said("outbox")
			letters, _ := events[len(events)-1].Fields["letters"].([]any)
			mids := []any{}
			for _, letter := range letters {
				mids = append(mids, letter.(object)["mid"])
			}
			got[verb] = mids
		}
		return s.vars.match(want, got)
	})
}

// fillOutbox makes as many publishes as an outbox takes, and waits until they are stored.
func (s *scenario) fillOutbox(subject string) {
	for i := range 1000 {
		s.app.tell("pub", fmt.Sprint("filling-", i), subject, object{"text": "x"})
	}
	s.app.do("pending", "outbox", "", nil)
}

// awaitRequests waits until the requests that are queued and sent have these mids.
func (s *scenario) awaitRequests(want object) {
	s.app.untilRight("to have the requests "+text(want), func() error { return s.vars.match(want, s.app.requests()) })
}

// requests returns the mids of the requests that are queued and sent, under these two words.
func (a *app) requests() object {
	a.do("pending", "outbox", "", nil)
	events := a.said("outbox")
	letters, _ := events[len(events)-1].Fields["letters"].([]any)
	mids := object{"queued": []any{}, "sent": []any{}}
	for _, letter := range letters {
		if state, ok := letter.(object)["state"].(string); ok {
			mids[state] = append(mids[state].([]any), letter.(object)["mid"])
		}
	}
	return mids
}

// awaitHeld waits until the newest state of a hold has these fields.
func (s *scenario) awaitHeld(name string, want object) {
	s.app.untilRight("to hold "+text(want), func() error {
		all := s.app.said(name, "held")
		if len(all) == 0 {
			return errNotYet
		}
		return s.vars.match(want, all[len(all)-1].Fields)
	})
}
