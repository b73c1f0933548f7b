package state

import (
	"fmt"
	"math"
	"testing"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
)

func TestCacheShrinksWhileAnIndexIsLoaded(t *testing.T) {
	saved := keyindex.New(false)
	for i := range 2000 {
		saved.Add(0, fmt.Appendf(nil, "%d-%01000d", i, 0), &port.Record{Offset: port.Offset(i), Value: []byte("1")})
	}
	store := cache.NewStore(cache.Config{})
	x := &index{table: &table{svc: &Service{cfg: &replica.Config{Cache: store}}}}
	var most int64
	keys, err := x.decode(func(emit func([]byte) error) error {
		return saved.Snapshot().Encode(func(chunk []byte) error {
			defer func() { most = max(most, store.Reserved()) }()
			return emit(chunk)
		})
	}, math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	if most != keys.Bytes() || store.Reserved() != 0 {
		t.Errorf("an index of %d bytes has reserved up to %d, and %d afterwards", keys.Bytes(), most, store.Reserved())
	}
}
