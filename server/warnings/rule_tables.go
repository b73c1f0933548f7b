package warnings

import (
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// RuleLimitTime is how long the warning about a rule stays after its last denial.
const RuleLimitTime = time.Minute

// WatchRules wraps the permission tables, so that the Watcher learns of rules that exceed their limit.
// It may be called once, before Run.
func (w *Watcher) WatchRules(tables auth.Tables) auth.Tables {
	w.ruleTables.Tables = tables
	return &w.ruleTables
}

// ruleTables gives rules the keys of their tables, and notes which rules had too many keys to go through.
type ruleTables struct {
	auth.Tables

	mu         sync.Mutex
	exceededAt map[*auth.Rule]time.Time // It has at most one entry for each configured rule.
}

var _ auth.LimitObserver = (*ruleTables)(nil)

// RuleExceededLimit is called by package auth for each request that it denies for this reason.
func (t *ruleTables) RuleExceededLimit(rule *auth.Rule) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.exceededAt == nil {
		t.exceededAt = make(map[*auth.Rule]time.Time)
	}
	t.exceededAt[rule] = time.Now()
}

// warnings returns a warning for each rule that has recently exceeded its limit.
func (t *ruleTables) warnings() (out []port.TopicWarning) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for rule, at := range t.exceededAt {
		if time.Since(at) < RuleLimitTime {
			_, topic := rule.Target()
			out = append(out, port.TopicWarning{Topic: topic, Message: fmt.Sprintf(ruleLimitWarning, rule, auth.MaxVisits)})
		}
	}
	return out
}

const ruleLimitWarning = "some clients are denied because the rule %q would have to go through more than %d keys for them: " +
	"tidectl explain shows where. Put the rule's names into the subject, or let it look at a mapping that has fewer keys"
