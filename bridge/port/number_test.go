package port

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
)

func TestWriteOutNumber(t *testing.T) {
	for json, want := range map[string]string{
		"4E+1": "40", "4e1": "40", "-1.0E7": "-10000000", "1.50e-2": "0.015", "2.7E-8": "0.000000027", "0E-8": "0", "-0e0": "0",
		"4.5462186404924617E+17": "454621864049246170", "1e+0001": "10",
		"1e99": "1" + strings.Repeat("0", 99), "1e-99": "0." + strings.Repeat("0", 98) + "1",
		// These stay as they are.
		"40": "", "40.0": "", "-0": "", "1e100": "", "1e-100": "", "1e999999999": "", "1e-99999999999999999999": "",
		`"4E+1"`: "", "true": "", "false": "", "[4E+1]": "", "": "",
	} {
		got, isChanged := WriteOutNumber([]byte(json))
		if isChanged != (want != "") || isChanged && string(got) != want || !isChanged && string(got) != json {
			t.Errorf("%s gives %s, %t; want %q", json, got, isChanged, want)
		}
	}
}

func TestWrittenOutNumbersKeepTheirValue(t *testing.T) {
	shortest := regexp.MustCompile(`^-?(0|[1-9][0-9]*)(\.[0-9]*[1-9])?$`)
	r := rand.New(rand.NewPCG(1, 2))
	for range 10_000 {
		json := fmt.Sprintf("%d.%03dE%+d", r.IntN(400)-200, r.IntN(101)*10, r.IntN(21)-10)
		text, _ := WriteOutNumber([]byte(json))
		want, _ := new(big.Rat).SetString(json)
		if got, _ := new(big.Rat).SetString(string(text)); !shortest.Match(text) || got.Cmp(want) != 0 {
			t.Fatalf("%s gives %s", json, text)
		}
	}
}
