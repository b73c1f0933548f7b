package config

import (
	"strings"
	"testing"
)

func TestKeyIndexBytes(t *testing.T) {
	for _, c := range []struct {
		value            string
		bytes            int64
		isOff, isRefused bool
	}{{value: ""}, {value: "0", isOff: true}, {value: "2GiB", bytes: 2 << 30}, {value: "1MiB", isRefused: true}, {value: "off", isRefused: true}} {
		setEnv(t, map[string]string{"TIDEWIRE_KEY_INDEX_BYTES": c.value})
		got, err := FromEnv()
		switch {
		case c.isRefused:
			if err == nil || !strings.Contains(err.Error(), "0 for no index") {
				t.Errorf("%q: %v", c.value, err)
			}
		case err != nil:
			t.Errorf("%q: %v", c.value, err)
		case got.KeyIndexBytes != c.bytes || got.NoKeyIndex != c.isOff:
			t.Errorf("%q gives %d bytes, and off is %t", c.value, got.KeyIndexBytes, got.NoKeyIndex)
		}
	}
}
