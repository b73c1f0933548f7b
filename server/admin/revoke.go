package admin

import (
	"errors"
	"fmt"
	"mime"
	"net/http"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/userid"
)

// The admin port of any node revokes tokens, and shows what was revoked:
//
//	POST /admin/revoke        {"subject":"alice"} or {"token_id":"…"}; optional: "expires", "reason"
//	GET  /admin/revocations   {"revocations":[…]}
//
// The answer comes when the revocation is committed. Every node that is connected to the majority
// applies it within a moment. The Content-Type must be application/json, which a page of another
// site cannot send without permission. If such a page tries all the same, its Origin reveals it.

// RevokeRequest is the body of POST /admin/revoke. Either Subject or TokenID must be set.
type RevokeRequest struct {
	Subject any    `json:"subject"` // It is a string or an integer, as in a token.
	TokenID string `json:"token_id"`
	// Expires is how long to keep the revocation, in unix milliseconds: until those tokens have
	// expired. Zero: until all tokens that were issued up to now have expired, by
	// TIDEWIRE_AUTH_MAX_LIFETIME.
	Expires int64  `json:"expires"`
	Reason  string `json:"reason"` // for people
}

// RevocationStatus is one revocation. Times are unix milliseconds.
type RevocationStatus struct {
	Subject string `json:"subject,omitempty"`
	TokenID string `json:"token_id,omitempty"`
	// IssuedUpTo is for a subject: its tokens are revoked if they were issued at or before this
	// time, or do not say when.
	IssuedUpTo int64  `json:"issued_up_to,omitempty"`
	Expires    int64  `json:"expires"`
	Reason     string `json:"reason,omitempty"`
}

// RevokeAnswer is the answer to POST /admin/revoke.
type RevokeAnswer struct {
	Committed bool `json:"committed"` // always true
	RevocationStatus
	// Warning says why a revoked user may still have access.
	Warning string `json:"warning,omitempty"`
}

// RevocationList is the answer to GET /admin/revocations: the revocations that this node has
// applied.
type RevocationList struct {
	Node        bridge.NodeID      `json:"node"`
	Revocations []RevocationStatus `json:"revocations"`
}

// MaxRevokeBody limits the body of a request. It is enough for the longest texts, escaped.
const MaxRevokeBody = 8192

func (a *API) revokeRoutes(mux *http.ServeMux) {
	warner := &revokeWarner{status: a.ClusterStatus}
	mux.HandleFunc("POST /admin/revoke", func(w http.ResponseWriter, r *http.Request) { a.revoke(w, r, warner) })
	mux.HandleFunc("GET /admin/revocations", func(w http.ResponseWriter, _ *http.Request) {
		list := RevocationList{Node: a.Config.NodeID, Revocations: []RevocationStatus{}}
		for _, r := range a.Bridge.Revocations() {
			list.Revocations = append(list.Revocations, revocationStatus(r))
		}
		w.Header().Set("Cache-Control", "no-store")
		writeJSON(w, list)
	})
}

func revocationStatus(r bridge.Revocation) RevocationStatus {
	s := RevocationStatus{Expires: r.Until, Reason: r.Reason}
	if r.By == bridge.BySubject {
		s.Subject, s.IssuedUpTo = r.Value, r.At
	} else {
		s.TokenID = r.Value
	}
	return s
}

// revoke answers POST /admin/revoke.
func (a *API) revoke(w http.ResponseWriter, r *http.Request, warner *revokeWarner) {
	if a.Config.Auth == nil {
		http.Error(w, "this node needs no tokens (TIDEWIRE_AUTH=none, or not set): there is nothing to revoke", http.StatusConflict)
		return
	}
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		http.Error(w, "want a body of application/json", http.StatusUnsupportedMediaType)
		return
	}
	var req RevokeRequest
	err := readStrict(w, r, MaxRevokeBody, &req)
	var long *http.MaxBytesError
	switch {
	case errors.As(err, &long):
		http.Error(w, fmt.Sprintf("the body has more than %d bytes", long.Limit), http.StatusRequestEntityTooLarge)
		return
	case err != nil:
		http.Error(w, `want a JSON object such as {"subject":"alice"} or {"token_id":"…"}: `+err.Error(), http.StatusBadRequest)
		return
	}
	revocation, err := a.revocation(req, time.Now())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if !a.Replication.IsUp() {
		http.Error(w, "starting", http.StatusServiceUnavailable)
		return
	}
	answer := RevokeAnswer{Committed: true, RevocationStatus: revocationStatus(revocation)}
	log := a.Log.With().Str("subject", answer.Subject).Str("token_id", req.TokenID).Str("reason", req.Reason).Str("remote", r.RemoteAddr).Logger()
	if err := a.Bridge.Revoke(r.Context(), revocation); err != nil {
		log.Warn().Err(err).Msg("could not confirm that the tokens are revoked")
		status := http.StatusServiceUnavailable
		switch {
		case errors.Is(err, bridge.ErrTooManyRevocations):
			status = http.StatusInsufficientStorage
		}
		http.Error(w, err.Error(), status)
		return
	}
	log.Info().Msg("tokens revoked")
	if revocation.By == bridge.BySubject {
		answer.Warning = warner.warning(r.Context())
	}
	writeJSON(w, answer)
}

// revocation converts a request that arrives at now. This node must ask clients for tokens.
func (a *API) revocation(req RevokeRequest, now time.Time) (bridge.Revocation, error) {
	user, ok := userid.Of(req.Subject)
	if !ok && req.Subject != nil {
		return bridge.Revocation{}, errors.New(`want a string or an integer as "subject"`)
	}
	r := bridge.Revocation{By: bridge.BySubject, Value: user, Reason: req.Reason}
	if req.TokenID != "" {
		r.By, r.Value = bridge.ByTokenID, req.TokenID
	}
	if (user == "") == (req.TokenID == "") {
		return r, errors.New(`want either "subject" or "token_id"`)
	}
	// The issuer's clock may be ahead of this one, by up to the leeway that verification allows. A
	// token is also accepted for that long after it has expired.
	leeway := a.Config.Auth.Leeway
	r.At = now.Add(leeway).UnixMilli()
	r.Until = r.At + (a.tokenLifetime() + leeway + clockSlack).Milliseconds()
	if req.Expires != 0 {
		if req.Expires <= r.At {
			return r, fmt.Errorf("expires=%d is in the past: want unix milliseconds, such as %d", req.Expires, r.Until)
		}
		r.Until = req.Expires
	}
	return r, r.Validate()
}

// clockSlack is how much longer a revocation is kept than necessary. The clock of the node that
// removes it may be ahead of a node that still accepts the token.
const clockSlack = time.Minute

// keepWithoutLimit is how long a revocation is kept if tokens have no maximum lifetime.
const keepWithoutLimit = 10 * 365 * 24 * time.Hour

// tokenLifetime returns how long tokens may be valid.
func (a *API) tokenLifetime() time.Duration {
	if limit := a.Config.Auth.MaxLifetime; limit > 0 {
		return limit
	}
	return keepWithoutLimit
}
