// Package userids has invented ids of users, in the forms that identity providers make. Apps put them into subjects and
// filters, where their punctuation must not be taken for a mistake.
package userids

// These are one id of each provider. None has a slash, so each can be a segment of a permission.
const (
	Auth0    = "google-oauth2|104857600123456789012"
	Entra    = "anna_example.com#EXT#@contoso.onmicrosoft.com"
	Keycloak = "f:0b9e6f0c-5d1e-4c57-9a39-7d1f0f6f2a11:anna"
	SAML     = `EXAMPLE\anna`
)

// All returns the ids in all forms.
func All() []string {
	return []string{
		Auth0, "auth0|5f7c8ec7c33c6c004bbafe82", "auth0|42", "auth0|anna", "github|583231", "linkedin|Zx-9_kQwTr", "apple|001234.5f7c8ec7c33c.0815",
		"oauth2|discord|80351110224678912", "samlp|acme|anna@example.com", "samlp|acme|/k3Jd/Qm8Zr1xWv0TnB7yHc5LsA=", "waad|Kq3Zr1xWv0TnB7yHc5LsA-m8_Jd",
		Entra, "6F9619FF-8B86-D011-B42D-00C04FC964FF", "{6f9619ff-8b86-d011-b42d-00c04fc964ff}", "-AAAAAAAAAAAAAAAAAAAAIkzqF_rSaSaFHy782bbtaQ", "live.com#anna@example.com",
		Keycloak, "0b9e6f0c-5d1e-4c57-9a39-7d1f0f6f2a11", "service-account-billing",
		SAML, `EXAMPLE\host$`, "anna+test@example.com", "o'brien@example.com", "r&d@example.com", "urn:collab:person:example.org:anna", "CN=Anna Berg,OU=R&D,DC=example",
		"k3Jd+Qm8Zr1xWv0/TnB7yHc5LsA=", "/k3JdQm8Zr1xWv0TnB7yHc5LsA==", "k3JdQm8Zr1xWv0TnB7yHc5LsAp2e9Gu/", "k3JdQm8Zr/+/1xWv0TnB7yHc5Ls=", "/k3JdQm8Zr1xWv0TnB7yHc5LsAp2e9G/",
		"+/3JdQm8Zr1xWv0//nB7yHc5LsA=", "https://idp.example.org/shibboleth!https://app.example.org/!k3Jd+Qm8Zr1xWv0TnB7yHc5LsA=", "https://id.example.org/anna/",
	}
}
