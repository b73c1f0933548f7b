package tabletest

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// This file has the values that the types of all databases share.

var (
	ints    = []string{"0", "-1", "2147483647", "-2147483648"}
	longs   = []string{"0", "9007199254740993", "9007199254740992", "9223372036854775807", "-9223372036854775808"}
	amounts = []string{"0.00", "-0.05", "10.23", "250.00", "9999999999.99"}
	doubles = []string{"0", "-1.5", "0.1", "1e300", "1e-300"}
	texts   = []string{"", "anna", `"anna"`, "a/b", "a~1b", "null", "007", "Grüße 😀", "it's 100% \\ *,|\n.", `{"before":{}}`}
	// longText is too long for PostgreSQL to keep it in its row.
	longText = strings.Repeat("long ", 1000)
	uuids    = []string{"00000000-0000-0000-0000-000000000000", "ffffffff-ffff-ffff-ffff-ffffffffffff", "1ecdf152-7635-68ff-f3fc-e0b8186f0000"}
)

func quotedJSON(text string) string {
	quoted, _ := json.Marshal(text)
	return string(quoted)
}

func quotedSQL(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// written returns a function that puts a text into a format.
func written(format string) func(string) string {
	return func(text string) string { return fmt.Sprintf(format, text) }
}

func someNumber(r *rand.Rand) string { return fmt.Sprint(r.IntN(30_000)) }

func someAmount(r *rand.Rand) string { return fmt.Sprintf("%d.%02d", r.IntN(2000)-1000, r.IntN(100)) }

func someHex(r *rand.Rand) string { return fmt.Sprintf("%016x%016x", r.Uint64(), r.Uint64()) }

func someUUID(r *rand.Rand) string {
	digits := someHex(r)
	return strings.Join([]string{digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]}, "-")
}

func someTime(layout string) func(*rand.Rand) string {
	return func(r *rand.Rand) string { return time.Unix(1+r.Int64N(2e9), r.Int64N(1e9)).UTC().Format(layout) }
}
