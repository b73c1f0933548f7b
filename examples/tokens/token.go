//go:build ignore

// Prints a token for alice, signed with TIDEWIRE_AUTH_JWT_SECRET (docs/authentication.md).
package main

import (
	"fmt"
	"os"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

func token(user string) (string, error) {
	now := time.Now()
	permissions := map[string][]string{"sub": {"/prices/*", "/orders/" + user + "/*"}, "pub": {"/chat/*"}}
	claims := jwt.MapClaims{"sub": user, "iat": now.Unix(), "exp": now.Add(time.Hour).Unix(), "tidewire": permissions}
	return jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(os.Getenv("TIDEWIRE_AUTH_JWT_SECRET")))
}

func main() {
	t, err := token("alice")
	if err != nil {
		panic(err)
	}
	fmt.Println(t)
}
