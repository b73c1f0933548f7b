package admin

import (
	"fmt"
	"net/http"
	"net/http/pprof"
	"strconv"
)

// maxProfile limits the time of a profile, in seconds. During that time nobody else can get one,
// and the node is slower.
const maxProfile = 60

// profileRoutes adds Go's profiles to the admin port: go tool pprof
// http://HOST:8081/debug/pprof/profile. They have names of functions and numbers, but not the
// process's arguments, so they have no secrets.
func profileRoutes(mux *http.ServeMux) {
	for _, kind := range []string{"allocs", "block", "goroutine", "heap", "mutex", "threadcreate"} {
		mux.Handle("GET /debug/pprof/"+kind, bounded(pprof.Handler(kind)))
	}
	mux.Handle("GET /debug/pprof/profile", bounded(http.HandlerFunc(pprof.Profile)))
	mux.Handle("GET /debug/pprof/trace", bounded(http.HandlerFunc(pprof.Trace)))
}

// bounded refuses a time above maxProfile.
func bounded(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if text := r.FormValue("seconds"); text != "" {
			if s, err := strconv.ParseFloat(text, 64); err != nil || !(s > 0 && s <= maxProfile) {
				http.Error(w, fmt.Sprintf("seconds=%.40q: want a number above 0, at most %d", text, maxProfile), http.StatusBadRequest)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
