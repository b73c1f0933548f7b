package tabletest

import (
	"slices"
	"strings"
	"time"
)

// postgresTime writes a time in a format. to_char makes null of infinity.
func postgresTime(format string) string { return "coalesce(to_char(@, '" + format + "'), @::text)" }

var (
	postgresDates    = []string{"infinity", "-infinity", "0001-01-01", "1969-12-31", "2026-03-05", "9999-12-31", "12026-03-05"}
	postgresMoments  = []string{"infinity", "-infinity", "1901-01-01 00:00", "1969-12-31 23:59:59.999", "2026-03-05", "9999-12-31 23:59:59.5"}
	postgresElements = &inner{"[*]", "@", "'?' = ANY(@)"}
	owners           = []string{`{"owner": {"id": 7}}`, `{"owner": {"id": "anna"}, "x": [1]}`, `{"owner": null}`, `[]`, `"anna"`, `{"owner": {"id": 7}, "x": "` + longText + `"}`}
	members          = []string{`[]`, `[7]`, `[7, 42, 7]`, `[null, 9007199254740993]`}
)

var postgresTypes = withLiteral(quotedSQL, []*columnType{
	{name: "int", can: beAnything, values: ints, random: someNumber},
	{name: "smallint", can: beAnything, values: []string{"-32768", "32767"}, random: someNumber},
	{name: "bigint", can: beAnything, values: longs, random: someNumber},
	{name: "numeric(30)", can: beAnything, values: []string{"0", "17", "1023", "-" + strings.Repeat("9", 30)}, random: someNumber, shown: "@::text"},
	{name: "numeric(12,2)", can: beAnything, values: amounts, random: someAmount, shown: "@::text"},
	{name: "numeric", can: beAnything, values: []string{"0", "1.5", "100", "-0.00000000000000000001", "12345678901234567890.5"}, random: someAmount, shown: "trim_scale(@)::text"},
	{name: "money", can: beMapped | beEqual | beOrdered, values: amounts, shown: "@::numeric::text"},
	{name: "real", can: beMapped | beEqual | beOrdered, values: []string{"0", "-1.5", "0.1", "1024"}},
	{name: "double precision", can: beEqual | beOrdered, values: append([]string{"Infinity", "-Infinity"}, doubles...), operands: doubles},
	{name: "boolean", can: beText, values: []string{"true", "false"}},
	{name: "text", can: beText, values: append([]string{longText}, texts...), random: someHex},
	{name: "varchar(40) DEFAULT 'open'", can: beText, values: texts, random: someHex},
	{name: "char(3)", can: beText, values: []string{"EUR", "a  "}},
	{name: "mood", can: beText, values: []string{"glad", "sad"}},
	{name: "uuid", can: beText, values: uuids, random: someUUID},
	{name: "bytea", can: beText, values: []string{"", "00", "ffff", strings.Repeat("fe", 3000)}, random: someHex, literal: written(`'\x%s'`), shown: "encode(@, 'hex')"},
	{name: "inet", can: beText, values: []string{"192.0.2.1", "2001:db8::1", "192.0.2.0/24"}},
	{name: "date", can: beAnything, values: postgresDates, random: someTime(time.DateOnly)},
	{name: "time", can: beAnything, values: []string{"00:00", "09:30", "23:59:59.999999", "24:00"}, random: someTime("15:04:05.000000"), shown: postgresTime("HH24:MI:SS.US")},
	{name: "timetz", can: beMapped | beOrdered, values: []string{"09:30+01", "22:13:20.5Z"}, operands: []string{"09:00Z"}, shown: "(@ AT TIME ZONE 'UTC')::time || 'Z'"},
	{name: "timestamp(3)", can: beAnything, values: postgresMoments, random: someTime("2006-01-02 15:04:05.000"), shown: postgresTime(`YYYY-MM-DD"T"HH24:MI:SS.MS`)},
	{name: "timestamp", can: beAnything, values: postgresMoments, random: someTime("2006-01-02 15:04:05.000000"), shown: postgresTime(`YYYY-MM-DD"T"HH24:MI:SS.US`)},
	{
		name: "timestamptz", can: beAnything, values: slices.Concat(postgresMoments, []string{"2026-03-05 00:30+01"}),
		random: someTime("2006-01-02 15:04:05.000000"), shown: postgresTime(`YYYY-MM-DD"T"HH24:MI:SS.US"Z"`),
	},
	{name: "interval", can: beMapped, values: []string{"0", "1 day 02:03:04.5", "-90 minutes"}, shown: "(extract(epoch FROM @) * 1000000)::bigint"},
	{name: "int4range", can: beMapped | beEqual, values: []string{"empty", "[1,5)"}},
	{name: "xml", values: []string{"<a>b</a>"}},
	{
		name: "json", can: beMapped | beEqual, values: owners, operands: []string{"7", "anna"}, shown: "@::text",
		inner: &inner{".owner.id", "@ #>> '{owner,id}'", "@ #>> '{owner,id}' = '?'"},
	},
	{
		name: "jsonb", can: beMapped | beEqual, values: members, operands: []string{"7", "9007199254740992"}, shown: "@::text",
		inner: &inner{"[*]", "@", "jsonb_contains(@, '?')"},
	},
	{
		name: "hstore", can: beMapped | beEqual, values: []string{"", "owner=>anna", "owner=>NULL"}, operands: []string{"anna"},
		shown: "hstore_to_json(@)::text", inner: &inner{".owner", "@ -> 'owner'", "@ -> 'owner' = '?'"},
	},
	{
		name: "bigint[]", can: beMapped | beEqual, values: []string{"{}", "{7,NULL,42}", "{" + strings.Repeat("5000,", 500) + "5001}"},
		operands: []string{"7", "100", "5001"}, inner: postgresElements,
	},
	{name: "text[]", can: beMapped | beEqual, values: []string{"{}", `{anna,"",a/b,NULL}`, `{"` + longText + `",ben}`}, operands: []string{"anna", "ben"}, inner: postgresElements},
	{name: "uuid[]", can: beMapped | beEqual, values: []string{"{}", "{" + strings.Join(uuids[:2], ",") + "}"}, operands: uuids, inner: postgresElements},
	{name: "date[]", can: beMapped | beEqual, values: []string{"{}", "{2026-03-05,infinity}", "{-infinity,1969-12-31}"}, operands: postgresDates, inner: postgresElements},
	{name: "numeric(12,2)[]", can: beEqual, values: []string{"{}", "{250,-0.05}"}, operands: amounts, shown: "@::text[]", inner: postgresElements},
})

// withLiteral gives a way of writing values to the types that have none.
func withLiteral(literal func(string) string, types []*columnType) []*columnType {
	for _, of := range types {
		if of.literal == nil {
			of.literal = literal
		}
	}
	return types
}
