package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// This file generates the rows of the storm of permissions. Each comes with what its writer means by it, so the
// checker needs to know nothing about mappings and their keys.

// A generatedRow is a value for Kafka without its closing brace, and its meaning.
type generatedRow struct {
	fields string // Empty means that the row is deleted.
	// meaning is the team of a ticket, or isMember. It is empty if the row gives nobody a permission.
	meaning string
	// mayPause means that a node may neither allow nor deny what depends on the row.
	mayPause bool
}

const isMember = "member"

// missingField stands for a field that a row does not have.
const missingField = ""

// notNull has a value of every JSON type but null, and what is easily mistaken for a null.
var notNull = []string{
	missingField, `"null"`, `""`, `"2026-03-01T09:30:00Z"`, `"__debezium_unavailable_value"`, `"NaN"`, `0`, `1772357400.5`, `true`, `false`,
	`[]`, `[null]`, `[2026,3,1,9,30]`, `{}`, `{"seconds":1772357400,"nanos":0}`,
}

// noTeam returns values of every JSON type that name no team, although some contain the name of this one. Tickets and
// members get different scalars, because two equal scalars would rightly name a common team.
func noTeam(team string, ofTicket bool) []string {
	scalars := []string{`false`, team + `.25`, `"` + team + ` "`}
	if ofTicket {
		scalars = []string{`true`, team + `.5`, `" ` + team + `"`}
	}
	return append(scalars, missingField, `null`, `""`, `"`+team+`/"`, `[`+team+`]`, `{"id":`+team+`}`)
}

func field(name, value string) string {
	if value == missingField {
		return ""
	}
	return fmt.Sprintf(`%q:%s,`, name, value)
}

// teamField names a team by a number or a text, or in one of five rows by something that is no team.
func teamField(rng *rand.Rand, team string, ofTicket bool) (text string, isTeam bool) {
	if rng.IntN(5) == 0 {
		return field("team", pick(rng, noTeam(team, ofTicket))), false
	}
	return field("team", pick(rng, []string{team, `"` + team + `"`})), true
}

func ticketOf(team string) generatedRow {
	return generatedRow{fields: "{" + field("team", team), meaning: team}
}

func randomTicket(rng *rand.Rand) generatedRow {
	team := pick(rng, deskTeams)
	switch text, isTeam := teamField(rng, team, true); {
	case rng.IntN(8) == 0:
		return pick(rng, []generatedRow{{}, {fields: "not JSON", mayPause: true}})
	case isTeam:
		return generatedRow{fields: "{" + text, meaning: team}
	default:
		return generatedRow{fields: "{" + text, mayPause: true}
	}
}

func memberOf(user, team string) generatedRow {
	return generatedRow{fields: fmt.Sprintf(`{"user":%q,"team":%s,"deleted_at":null,`, user, team), meaning: isMember}
}

// randomMember returns a row for the key user/team. With softDeletion its fields decide, and otherwise its key.
func randomMember(rng *rand.Rand, user, team string, softDeletion bool) generatedRow {
	if rng.IntN(4) == 0 {
		return generatedRow{}
	}
	deletedAt := "null"
	if rng.IntN(3) == 0 {
		deletedAt = pick(rng, notNull)
	}
	text, isTeam := teamField(rng, team, false)
	r := generatedRow{fields: fmt.Sprintf(`{"user":%q,`, user) + text + field("deleted_at", deletedAt), mayPause: softDeletion && !isTeam}
	if !softDeletion || isTeam && deletedAt == "null" {
		r.meaning = isMember
	}
	return r
}

// configureStorm adds rules for the rows of tickets and the archives of teams. With softDeletion all rules follow the manual's recipe for it.
func (d desk) configureStorm(t *testing.T, cfg *config.Config, softDeletion bool) {
	d.configure(t, cfg)
	if softDeletion {
		m, err := bridge.ParseMapping("seats+state=members:${user}/${team}/${deleted_at[asc]}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		cfg.Mappings = append(cfg.Mappings, m)
	}
	parse := func(rules []*auth.Rule, more ...string) (parsed []*auth.Rule) {
		texts := slices.Clone(more)
		for _, r := range rules {
			texts = append(texts, r.String())
		}
		for _, text := range texts {
			if softDeletion {
				text = strings.Replace(text, "/members/${sub}/{team}", "/seats/${sub}/{team}/null/*", 1)
			}
			r, err := auth.ParseRule(text)
			if err != nil {
				t.Fatal(err)
			}
			parsed = append(parsed, r)
		}
		return parsed
	}
	const ticketRule = "/tickets/{ticket} if /team-of/{ticket}/{team}/* /members/${sub}/{team}"
	const archiveRule = "/" + archiveTopic + "/{team}/* if /members/${sub}/{team}"
	cfg.Auth.Rules = auth.NewRules(parse(cfg.Auth.Rules.Sub, ticketRule, archiveRule), parse(cfg.Auth.Rules.Pub))
}
