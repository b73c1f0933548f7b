package explain

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/server/explain/report"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// askTime limits the request to each node.
const askTime = 3 * time.Second

// unreadableOp names a refusal without a subject, which need not be that of a subscription.
const unreadableOp = "an op that could not be read"

// Answer answers another node's inquiry about the sessions of a server. Both are JSON.
func Answer(ctx context.Context, server *wsedge.Server, inquiry []byte) ([]byte, error) {
	var q wsedge.Inquiry
	if err := json.Unmarshal(inquiry, &q); err != nil {
		return nil, err
	}
	a, err := server.Inquire(ctx, q)
	if err != nil {
		return nil, err
	}
	return json.Marshal(a)
}

func (e *explanation) inquiry() []byte {
	q := wsedge.Inquiry{User: e.user, Partition: e.partition, Frames: map[string][]byte{}}
	for _, t := range e.topics {
		q.Topics = append(q.Topics, t.topic)
		for i, s := range t.subjects {
			q.Frames[s] = t.frames[i]
		}
	}
	text, _ := json.Marshal(q) // it has nothing that could fail
	return text
}

// askSessions asks the members and this node, and concludes from their sessions.
func (e *explanation) askSessions(ctx context.Context, skip []string) {
	nodes := append(e.Members(), e.Config.NodeID)
	slices.Sort(nodes)
	nodes = slices.DeleteFunc(slices.Compact(nodes), func(id bridge.NodeID) bool { return slices.Contains(skip, string(id)) })
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	inquiry, texts, errs := e.inquiry(), make([][]byte, len(nodes)), make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, id := range nodes {
		wg.Go(func() { texts[i], errs[i] = e.Ask(ctx, id, inquiry) })
	}
	wg.Wait()
	answers := make([]wsedge.InquiryAnswer, len(nodes))
	for i := range nodes {
		if errs[i] == nil {
			errs[i] = json.Unmarshal(texts[i], &answers[i])
		}
	}
	e.judgeAnswers(nodes, answers, errs)
}

// judgeAnswers concludes from the answer or the error of each node.
func (e *explanation) judgeAnswers(nodes []bridge.NodeID, answers []wsedge.InquiryAnswer, errs []error) {
	isOneSession := false // If the question names a session that is found, the other nodes cannot have it.
	for _, a := range answers {
		e.Found += a.All
		isOneSession = isOneSession || len(a.Sessions) == 1 && a.Sessions[0].ID == e.user
	}
	hasSilentNode := !isOneSession && errors.Join(errs...) != nil
	var answered []string
	served := 0
	for i, id := range nodes {
		e.Nodes = append(e.Nodes, string(id))
		if errs[i] != nil {
			e.Sessions = append(e.Sessions, report.Factf("node", "%s did not tell its sessions: it is unreachable (%v)", id, errs[i]))
			if hasSilentNode {
				e.NoteUnchecked("%s did not tell its sessions", id)
			}
			continue
		}
		a := &answers[i]
		answered = append(answered, string(id))
		for k := range a.Sessions {
			if e.judge(id, &a.Sessions[k], e.Found > 1 || hasSilentNode) == report.Sent {
				served++
			}
		}
		if more := a.All - len(a.Sessions); more > 0 {
			e.Sessions = append(e.Sessions, report.Factf("node", "%s has %d more such sessions: name one by its user or id", id, more))
			e.NoteUnchecked("only %d of the %d sessions on %s were checked", len(a.Sessions), a.All, id)
		}
	}
	if served > 0 && served < e.Found && e.Cause != report.Sent {
		e.Sentence += fmt.Sprintf(" The record reaches %d of the %d sessions.", served, e.Found)
	}
	asked, mayHaveEdges := cmp.Or(strings.Join(answered, ", "), "no node"), e.Config.EdgeSecret.IsSet() && !e.Config.Edge
	if mayHaveEdges {
		asked += "; edge nodes answer only on their own admin ports"
	}
	e.Sessions = append(e.Sessions, report.Factf("asked", "%s", asked))
	e.judgeAbsentUser()
	e.withoutSessions()
	if mayHaveEdges && !isOneSession && (e.Cause == report.Sent || e.Cause == report.NoSession && e.user == "") {
		e.Sentence += " That leaves out the sessions of any edge node that was not asked."
	}
}

// withoutSessions concludes what needs no session.
func (e *explanation) withoutSessions() {
	// A record need not be in every mapping: an order may have no courier yet.
	mapped := slices.ContainsFunc(e.topics[1:], func(t *shown) bool { return t.cause == "" })
	var subjects []string
	for _, t := range e.topics {
		if subjects = append(subjects, t.subjects...); t.cause != "" && (e.Cause == "" && !mapped || t.topic == e.asked.Topic) {
			e.Conclude(t.cause, "%s", t.why)
		}
	}
	if t := e.topic(e.asked.String()); t != nil && len(t.subjects) > 0 && !slices.Contains(t.subjects, e.asked.String()) {
		e.Conclude(report.Elsewhere, "The record's subject is %s, not %s.", strings.Join(t.subjects, " and "), e.asked)
	}
	const noSession = "The record is there, but %s has no session on the nodes that answered"
	const refused = "its token was refused or names another user, or its event stream was refused."
	user := e.user
	if strings.TrimSpace(user) != user { // Without quotes, nobody would see a space that was pasted with the name.
		user = strconv.Quote(user)
	}
	switch {
	case e.user == "":
		e.Conclude(report.NoSession, "The record is there, but nobody subscribes to %s on the nodes that answered.", strings.Join(subjects, " or "))
	case len(e.Unchecked) > 0:
		e.Conclude(report.NoSession, noSession+".", user)
	case e.Config.EdgeSecret.IsSet():
		e.Conclude(report.NoSession, noSession+": the app is on an edge node that was not asked, or is not connected, or "+refused, user)
	default:
		e.Conclude(report.NoSession, noSession+": the app is not connected, or "+refused, user)
	}
}

// topic returns what the topic of a subject shows, or nil.
func (e *explanation) topic(subject string) *shown {
	name, _, _ := strings.Cut(strings.TrimPrefix(subject, "/"), "/")
	if i := slices.IndexFunc(e.topics, func(t *shown) bool { return t.topic == name }); i >= 0 {
		return e.topics[i]
	}
	return nil
}

// judge notes a session, concludes from it, and returns its cause. Sentences name one of several sessions, because
// others may differ.
func (e *explanation) judge(node bridge.NodeID, s *wsedge.InquiredSession, isOneOfSeveral bool) report.Cause {
	note := func(about, format string, args ...any) {
		e.Sessions = append(e.Sessions, report.Factf(about, format, args...))
	}
	who, rights := cmp.Or(s.User, "session "+s.ID), rightsOf(s)
	if isOneOfSeveral && s.User != "" {
		who += " (session " + s.ID + ")"
	}
	note("session", "%s on %s, from %s, %s", s.ID, node, s.Remote, cmp.Or(s.User, "without a user"))
	if s.Dropped != "" {
		rights += "; " + s.Dropped
	}
	if len(s.Rules) > 0 {
		note("may read", "by its token, %s", rights)
	} else {
		note("may read", "%s", rights)
	}
	e.noteRules(s.Rules)
	for i := range s.Subscriptions {
		note("reads", "%s", standing(&s.Subscriptions[i]))
	}
	own := e.judgeSession(who, s)
	if r := s.Refused; r != nil {
		note("refused", "%s, with %s: %s", cmp.Or(r.Subject, unreadableOp), r.Code, r.Message)
	}
	if s.ForgotRefusals && own.Cause == report.NotSubscribed {
		e.NoteUnchecked("session %s has had more refusals than a node keeps", s.ID)
	}
	if isOneOfSeveral {
		note("finding", "%s", own.Sentence)
	}
	e.Conclude(own.Cause, "%s", own.Sentence)
	return own.Cause
}

// judgeSession returns a report that has only the cause and the sentence for one session.
func (e *explanation) judgeSession(who string, s *wsedge.InquiredSession) (own report.Report) {
	isCovered := false
	for i := range s.Subscriptions {
		var one report.Report
		// One subscription that brings the record is enough for a session.
		if e.judgeSubscription(&one, who, s, &s.Subscriptions[i]); one.Cause == report.Sent {
			return one
		}
		if one.Cause.Outranks(own.Cause) {
			own = one
		}
		isCovered = isCovered || s.Subscriptions[i].Covers != ""
	}
	r := s.Refused
	refusal := func(c report.Cause, why string) {
		own.Conclude(c, "The subscription of %s to %s was refused with %s. %s", who, r.Subject, r.Code, why)
	}
	switch {
	case r != nil && !isCovered && slices.ContainsFunc(e.subjects(), r.MayCover):
		var reasons []string
		if s.MayRead || r.Code != protocol.CodeForbidden {
			reasons = append(reasons, "The node answered: "+r.Message+".")
		}
		if !s.MayRead {
			reasons = append(reasons, e.judgeRights(cmp.Or(s.User, who), s).Sentence)
		}
		refusal(report.Refused, strings.Join(reasons, " "))
	case own.Cause != "":
	case !s.MayRead:
		return e.judgeRights(who, s)
	case r != nil && r.Subject == "":
		own.Conclude(report.NotSubscribed, "The app of %s subscribes to none of the record's subjects, and has sent %s. "+
			"The node answered: %s.", who, unreadableOp, r.Message)
	case r != nil && r.Code == protocol.CodeBadSubject: // The topic's name may be misspelt.
		refusal(report.NotSubscribed, "The node answered: "+r.Message+".")
	case r != nil:
		refusal(report.NotSubscribed, "The app has asked for none of the record's subjects.")
	default:
		own.Conclude(report.NotSubscribed, "The app of %s is connected and may read the record, but subscribes to none of its subjects.", who)
	}
	return own
}

// subjects returns the record's subjects in its topic and in all mappings.
func (e *explanation) subjects() (all []subject.Subject) {
	for _, t := range e.topics {
		for _, text := range t.subjects {
			if s, err := subject.Parse(text); err == nil {
				all = append(all, s)
			}
		}
	}
	return all
}

// judgeRights says why a session may read none of the record's subjects.
func (e *explanation) judgeRights(who string, s *wsedge.InquiredSession) (own report.Report) {
	if len(s.Rules) > 0 {
		concludeFromRules(&own, who, s.Rules)
		return own
	}
	// The rights may be to a mapping that has no subject for the record.
	for _, right := range s.Rights {
		if t := e.topic(right); t != nil && t.cause != "" {
			own.Conclude(t.cause, "%s", t.why)
		}
	}
	own.Conclude(report.Forbidden, "The token of %s has no permission for any subject of the record: %s.", who, cmp.Or(s.Dropped, "it may read "+rightsOf(s)))
	return own
}

func rightsOf(s *wsedge.InquiredSession) string {
	return cmp.Or(strings.Join(s.Rights, " "), "nothing in these topics")
}

func standing(sub *wsedge.InquiredSubscription) string {
	text := sub.Subject
	if sub.State {
		text += " with state"
	}
	if sub.Filter != "" {
		text += ", filter " + sub.Filter
	}
	if sub.At != (bridge.Position{}) {
		text += fmt.Sprintf(", at %s, %d behind", position(sub.At), sub.Lag)
	}
	return text
}

func (e *explanation) judgeSubscription(r *report.Report, who string, s *wsedge.InquiredSession, sub *wsedge.InquiredSubscription) {
	switch t := e.topic(sub.Subject); {
	case t == nil:
	case t.cause == report.NoSubject, t.cause != "" && sub.Covers != "":
		r.Conclude(t.cause, "%s", t.why)
	case sub.Covers == "":
		r.Conclude(report.Elsewhere, "The app of %s subscribes to %s, but the record's subject is %s.", who, sub.Subject, strings.Join(t.subjects, " and "))
	case sub.State && sub.Covers == "/"+t.topic:
		r.Conclude(report.NoSubject, "The record has no key, so no list has it, and neither has the state of %s to which %s subscribes. "+
			"Only an app that handles single messages sees such a record, and only while it is new.", sub.Subject, who)
	case sub.Unfit:
		r.Conclude(report.Filtered, "The record does not match the filter %s with which %s subscribes to %s%s.", sub.Filter, who, sub.Subject, e.hidden(t.topic, sub.Names))
	case !sub.State && (t.pos.Epoch == 0 || !t.pos.After(sub.From)):
		r.Conclude(report.Late, "The record is older than the subscription of %s to %s, which did not ask for the state: it came earlier, on another connection, or never.", who, sub.Subject)
	case sub.Lag > 0 && t.pos.After(sub.At) && s.Blocked:
		r.Conclude(report.Behind, "The record waits for %s, whose app or network takes no data and is %d records behind.", who, sub.Lag)
	case sub.Lag > 0 && t.pos.After(sub.At):
		r.Conclude(report.Behind, "The record is on its way to %s, who is %d records behind.", who, sub.Lag)
	case s.Blocked:
		r.Conclude(report.Behind, "The record was sent to %s, but may not have arrived: that app or its network takes no data.", who)
	default:
		if i := slices.Index(t.subjects, sub.Covers); sub.Filter != "" && i >= 0 && t.frames[i] == nil {
			e.NoteUnchecked("the record is too long to test filters with it")
		}
		r.Conclude(report.Sent, "Nothing holds the record back from %s, so look at the app: it gets it as %s, unless it is on a page that was not loaded.", who, sub.Covers)
	}
}

// hidden returns the end of a sentence if a filter names a field that clients do not see.
func (e *explanation) hidden(topic string, names []string) string {
	for _, text := range names {
		name, err := fields.Parse(text)
		if list := e.Config.Fields.Of(topic); err == nil && list != nil && !list.Shows(name) {
			return ": TIDEWIRE_FIELDS hides " + text + " from clients and their filters"
		}
	}
	return ""
}
