package keytree

import (
	"bytes"
	"testing"
)

const aUUID = "3fa85f64-5717-4562-b3fc-2c963f66afa6"

func TestPackedSizes(t *testing.T) {
	for plain, want := range map[string]int{
		aUUID:                                  17,
		"3FA85F64-5717-4562-B3FC-2C963F66AFA6": 17, // Swift writes UUIDs in upper case.
		aUUID[5:]:                              15,
		aUUID + "/" + aUUID:                    36,
		"order-" + aUUID + ".json":             30,
		"order-42":                             8,
	} {
		if got := len(pack(nil, []byte(plain)).b); got != want {
			t.Errorf("%s takes %d bytes, want %d", plain, got, want)
		}
	}
}

func FuzzPack(f *testing.F) {
	for cut := range len(aUUID) {
		f.Add([]byte(aUUID[cut:]))
		f.Add(bytes.ToUpper([]byte(aUUID[cut:] + aUUID[:cut] + aUUID)))
	}
	f.Add([]byte("3fa85F64-5717-4562-b3fc-2c963f66afa6"))
	f.Add(append(bytes.Repeat([]byte{0xff, '-'}, 200), aUUID...))
	f.Fuzz(func(t *testing.T, plain []byte) {
		packed := pack(nil, plain)
		if got := packed.decode(nil); !bytes.Equal(got, plain) || len(packed.b) > len(plain) {
			t.Fatalf("%q is packed as %x, which gives %q", plain, packed.b, got)
		}
		if len(plain) > 0 && packed.firstByte() != plain[0] {
			t.Fatalf("%q begins with %q", plain, packed.firstByte())
		}
	})
}
