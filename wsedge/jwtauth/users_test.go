package jwtauth

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
)

func TestPermissionsOfEveryUser(t *testing.T) {
	v := newVerifier(t, Config{Secret: secretOf(secret), Claim: "app_metadata.tidewire",
		UserSub: []string{"/orders/${app_metadata.customer}/*", "/teams/${o.id}"}, UserPub: []string{"/carts/${sub}"}})
	for _, c := range []struct {
		name     string
		token    claims
		sub, pub string
	}{
		{"Supabase", claims{"sub": "u", "app_metadata": claims{"customer": 42}}, "/orders/42/*", "/carts/u"},
		{"Clerk", claims{"sub": "user_1", "o": claims{"id": "org_1", "rol": "admin"}}, "/teams/org_1", "/carts/user_1"},
		{"its own too", claims{"sub": "u", "app_metadata": claims{"customer": "c", "tidewire": claims{"sub": []string{"/news"}}}}, "/news, /orders/c/*", "/carts/u"},
		{"no user", claims{"role": "anon"}, "", ""},
	} {
		id, err := v.Authenticate(t.Context(), tokentest.Sign("HS256", []byte(secret), nil, c.token))
		if err != nil {
			t.Fatal(c.name, err)
		}
		// With NoRightsClaim a webhook could allow more than the settings do.
		if sub, pub := id.Rights.Texts(); sub != c.sub || pub != c.pub || id.NoRightsClaim {
			t.Errorf("%s: may read %q and publish to %q; NoRightsClaim %v", c.name, sub, pub, id.NoRightsClaim)
		}
	}
}

// azp counts only in a token that names its audience in no other way.
func TestAuthorizedParty(t *testing.T) {
	const shop = "https://shop.example"
	v := newVerifier(t, Config{Secret: secretOf(secret), Audience: []string{shop}})
	token := func(c claims) string { return tokentest.Sign("HS256", []byte(secret), nil, c) }
	if _, err := v.Authenticate(t.Context(), token(claims{"azp": shop})); err != nil {
		t.Error(err)
	}
	refusal(t, v, token(claims{"azp": "https://other.example"}), "(azp)")
	refusal(t, v, token(claims{"azp": shop, "aud": "other"}), "(aud)")
	refusal(t, v, token(claims{"azp": shop, "aud": []string{}}), "(aud)")
	refusal(t, v, token(claims{"azp": shop, "client_id": "other"}), "(client_id)")
	refusal(t, v, token(claims{"azp": []string{shop}}), "lacks")
}
