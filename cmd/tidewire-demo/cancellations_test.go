package main

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// recordedShop returns a shop that writes its records to a slice.
func recordedShop() (*shop, *[]*kgo.Record) {
	var log []*kgo.Record
	return newShop(func(_ context.Context, r *kgo.Record) error {
		r.Offset = int64(len(log))
		log = append(log, r)
		return nil
	}), &log
}

// The producer goes on with other orders, and never writes the key of a cancelled one again.
func TestCancelledOrderStays(t *testing.T) {
	s, log := recordedShop()
	advance := func() {
		t.Helper()
		if err := s.advance(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
	}
	advance()
	request := fmt.Appendf(nil, `{"do":"cancel","placed":%q}`, s.rows["anna/3"].Placed)
	for range 2 {
		if refusal, err := s.cancel(t.Context(), "anna", "anna/3", request); refusal != "" || err != nil {
			t.Fatal(refusal, err)
		}
	}
	s.adopt((*log)[0]) // The consumer gets the shop's own earlier record late.
	for range 20 {
		advance()
	}
	var states, keys []string
	for _, r := range *log {
		if keys = append(keys, string(r.Key)); string(r.Key) == "anna/3" {
			states = append(states, rowOf(r).State)
		}
	}
	if !slices.Equal(states, []string{"new", cancelled}) {
		t.Errorf("the order has had the states %q", states)
	}
	if slices.Sort(keys); !slices.Equal(slices.Compact(keys), []string{"anna/15", "anna/27", "anna/3"}) {
		t.Errorf("the slot has used the keys %q", keys)
	}
}

func TestCancellationIsDecidedByTheCurrentRow(t *testing.T) {
	const open, request = `{"note":12345678901234567890,"placed":"a","state":"paid"}`, `{"do":"cancel","placed":"a"}`
	for _, c := range []struct{ name, user, row, request, refusal, written string }{
		{"open", "anna", open, request, "", `{"note":12345678901234567890,"placed":"a","state":"cancelled"}`},
		{"sent", "anna", `{"placed":"a","state":"sent"}`, request, "it has already been sent", ""},
		{"key reused", "anna", `{"placed":"b","state":"new"}`, request, "the order no longer exists", ""},
		{"deleted", "anna", "", request, "the order no longer exists", ""},
		{"no object", "anna", "null", request, "the order no longer exists", ""},
		{"another user", "ben", open, request, "it is not your order", ""},
		{"no request", "anna", open, "[", "the request cannot be read", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, log := recordedShop()
			s.adopt(&kgo.Record{Key: []byte("anna/3"), Value: []byte(c.row)})
			refusal, err := s.cancel(t.Context(), c.user, "anna/3", []byte(c.request))
			written := ""
			for _, r := range *log {
				written += string(r.Value)
			}
			if err != nil || refusal != c.refusal || written != c.written {
				t.Errorf("it refuses with %q and writes %q: %v", refusal, written, err)
			}
		})
	}
}
