package jwtauth

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
)

// A user types somebody else's address into their profile, and the provider signs it with a flag.
func TestUnverifiedClaimsGiveNoPermission(t *testing.T) {
	for _, c := range []struct {
		claim, token string
		allowed      bool
	}{
		{"email", `{"email":"a@x","email_verified":false}`, false},
		{"email", `{"email":"a@x","email_verified":"False"}`, false},
		{"email", `{"email":"a@x","email_verified":["false"]}`, false},
		{"email", `{"email":"a@x","email_verified":0}`, false},
		{"email", `{"email":"a@x","emailVerified":null}`, false},
		{"email", `{"email":"a@x","verified_email":false}`, false},
		{"email", `{"email":"a@x","isEmailConfirmed":false}`, false},
		{"email", `{"email":"a@x","xms_edov":false}`, false},
		{"phone_number", `{"phone_number":"+1","phone_number_verified":false}`, false},
		{"phone_number", `{"phone_number":1,"phone_verified":false}`, false},
		{"https://x.example/email", `{"https://x.example/email":"a@x","https://x.example/email_verified":false}`, false},
		{"user.email", `{"user":{"email":"a@x","email_verified":false}}`, false},
		{"email.address", `{"email":{"address":"a@x","verified":false}}`, false},
		{"email", `{"email":"a@x","email_verified":true,"xms_edov":false,"verified":false}`, false},
		{"shop.id", `{"shop":{"id":7},"shop_verified":false}`, false},
		{"preferred_username", `{"preferred_username":"a@x","email":"A@x","email_verified":false}`, false},

		{"email", `{"email":"a@x"}`, true},
		{"email", `{"sub":"a@x","email":"a@x","email_verified":true,"verified":false}`, true},
		{"email", `{"email":"a@x","email_verified":"true"}`, true},
		{"email", `{"email":"a@x","email_unverified":false}`, true},
		{"email", `{"email":"a@x","email_verified":true,"phone_number":"+1","phone_number_verified":false}`, true},
		{"phone", `{"phone":"1","user_metadata":{"phone":"1","phone_verified":false}}`, true},
		{"sub", `{"sub":"u","email":"a@x","email_verified":false}`, true},
		{"sub", `{"sub":"u","id":"u","id_verified":false}`, true},
		{"shop.id", `{"shop":{"id":7,"verified":false}}`, true},
	} {
		// Reading comes from the settings, and publishing from the token.
		permission := []string{"/t/${" + c.claim + "}/*"}
		v := newVerifier(t, Config{Secret: secretOf(secret), UserSub: permission})
		token := claims{"tidewire": claims{"pub": permission}}
		if err := json.Unmarshal([]byte(c.token), &token); err != nil {
			t.Fatal(err)
		}
		id, err := v.Authenticate(t.Context(), tokentest.Sign("HS256", []byte(secret), nil, token))
		if err != nil {
			t.Fatal(c.token, err)
		}
		sub, pub := id.Rights.Texts()
		why, _ := id.Rights.Dropped("t")
		if sub != pub || (sub != "") != c.allowed || strings.Contains(why, "not verified") == c.allowed {
			t.Errorf("${%s} of %s: may read %q and publish to %q; %s", c.claim, c.token, sub, pub, why)
		}
	}
}

// The user's name goes to the webhook and into Kafka's records, where others trust it.
func TestUnverifiedAddressNamesNoUser(t *testing.T) {
	v := newVerifier(t, Config{Secret: secretOf(secret)})
	token := claims{"sub": "a@x", "email": "a@x", "email_verified": false}
	refusal(t, v, tokentest.Sign("HS256", []byte(secret), nil, token), "not verified")
	token["email_verified"] = true
	if _, err := v.Authenticate(t.Context(), tokentest.Sign("HS256", []byte(secret), nil, token)); err != nil {
		t.Error(err)
	}
}
