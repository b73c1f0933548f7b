package explain

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/userid"
	"github.com/tidewire/tidewire/server/explain/report"
	"github.com/tidewire/tidewire/wsedge"
)

// This file tells how the rules of TIDEWIRE_MEMBER_SUB judge a record's subjects.

func (e *explanation) noteRules(findings []wsedge.RuleFinding) {
	for _, f := range findings {
		verdict := "does not allow"
		switch {
		case f.Allows:
			verdict = "allows"
		case f.InDoubt:
			verdict = "cannot decide about"
		}
		e.Sessions = append(e.Sessions, report.Factf("rule", "%s %s %s: %s", f.Rule, verdict, f.Subject, strings.Join(f.Facts, "; ")))
		if !f.Allows {
			e.noteTableWarnings(f.Rule)
		}
	}
}

// noteTableWarnings adds the node's warnings about the tables of a rule. They may say why a row does not count.
func (e *explanation) noteTableWarnings(rule string) {
	for _, w := range e.Bridge.WrongLists() {
		fact := report.Factf("warning", "%s", w.Message)
		if strings.Contains(rule, " /"+w.Topic+"/") && !slices.Contains(e.Sessions, fact) {
			e.Sessions = append(e.Sessions, fact)
		}
	}
}

// concludeFromRules concludes from findings of which none allows anything.
func concludeFromRules(r *report.Report, who string, findings []wsedge.RuleFinding) {
	if i := slices.IndexFunc(findings, func(f wsedge.RuleFinding) bool { return f.InDoubt }); i >= 0 {
		f := findings[i]
		r.Conclude(report.Forbidden, "The node cannot decide whether %s may read %s by the rule %s: %s.", who, f.Subject, f.Rule, strings.Join(f.Facts, "; "))
		return
	}
	f := findings[0]
	r.Conclude(report.Forbidden, "The rule %s does not let %s read %s: %s.", f.Rule, who, f.Subject, strings.Join(f.Facts, "; "))
}

// judgeAbsentUser tells what the rules would say of a user without a session. Only their name is known, so
// it leaves out rules that use other claims.
func (e *explanation) judgeAbsentUser() {
	rules := e.Config.Rules()
	if rules == nil || e.user == "" || e.Found > 0 {
		return
	}
	claim := cmp.Or(e.Config.Auth.UserClaim, userid.DefaultClaim)
	findings := wsedge.ExplainRules(rules.Member(map[string]any{claim: e.user}), e.Bridge, e.subjects())
	e.noteRules(slices.DeleteFunc(findings, func(f wsedge.RuleFinding) bool {
		return strings.Contains(strings.ReplaceAll(f.Rule, "${"+claim+"}", ""), "${")
	}))
}
