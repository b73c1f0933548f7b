package backend

import (
	"fmt"
	"net/http"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

const admin = "admin"

// Tokens answers ?user=anna with a token for her. Put your own login in its place: this one believes every name.
func Tokens(secret []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		user := r.FormValue("user")
		now := time.Now()
		// An agent's token names no team, so it stays right when the teams change.
		claims := jwt.MapClaims{"sub": user, "iat": now.Unix(), "exp": now.Add(time.Hour).Unix()}
		if user == admin {
			claims["tidewire"] = map[string][]string{"sub": {"/members/*", "/queue/*"}, "pub": {"/commands/*"}}
		} else if users[user] == "" {
			http.Error(w, "there is no such user", http.StatusUnauthorized)
			return
		}
		token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString(secret)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		fmt.Fprint(w, token)
	}
}
