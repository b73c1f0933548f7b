package main

import (
	"crypto/tls"
	"net"
	"net/http"
	"strings"

	"github.com/golang-jwt/jwt/v5"
)

// access is empty if the server has neither TLS nor tokens.
type access struct{ secret, cert, key string }

func (a access) listen(addr string) (net.Listener, error) {
	if a.cert == "" {
		return net.Listen("tcp", addr)
	}
	pair, err := tls.LoadX509KeyPair(a.cert, a.key)
	if err != nil {
		return nil, err
	}
	return tls.Listen("tcp", addr, &tls.Config{Certificates: []tls.Certificate{pair}})
}

// guard verifies each request's token with the library that Tidewire uses. It checks no permissions.
func (a access) guard(next http.Handler) http.Handler {
	if a.secret == "" {
		return next
	}
	key := func(*jwt.Token) (any, error) { return []byte(a.secret), nil }
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := jwt.Parse(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), key, jwt.WithValidMethods([]string{"HS256"}))
		if err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
