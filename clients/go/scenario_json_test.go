package tidewire_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"
)

// This file converts values to and from the JSON of the scenarios (clients/README.md).

// plain returns a value as encoding/json decodes it.
func plain(v any) any {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	var out any
	if err := json.Unmarshal(b, &out); err != nil {
		panic(err)
	}
	return out
}

// fill replaces the variables in a message of the server by their values.
func fill(template any, vars map[string]any, addr func(string) string) (any, error) {
	switch x := template.(type) {
	case string:
		if ms, ok := strings.CutPrefix(x, "$now"); ok {
			n, err := strconv.ParseInt(ms, 10, 64)
			return time.Now().UnixMilli() + n, err
		}
		if node, ok := strings.CutPrefix(x, "$addr:"); ok {
			return addr(node), nil
		}
		if !strings.HasPrefix(x, "$") {
			return x, nil
		}
		v, ok := vars[x]
		if !ok {
			return nil, fmt.Errorf("%s is not bound yet", x)
		}
		return v, nil
	case []any:
		out := make([]any, len(x))
		for i := range x {
			var err error
			if out[i], err = fill(x[i], vars, addr); err != nil {
				return nil, err
			}
		}
		return out, nil
	case map[string]any:
		out := maps.Clone(x)
		for k := range x {
			var err error
			if out[k], err = fill(x[k], vars, addr); err != nil {
				return nil, err
			}
		}
		return out, nil
	}
	return template, nil
}
