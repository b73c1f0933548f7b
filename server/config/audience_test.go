package config

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Only * lets a node accept every audience. The check names the setting unless it has an audience.
func TestCheckNamesTheAudience(t *testing.T) {
	public, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "public.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	const audience, keyFile = "TIDEWIRE_AUTH_JWT_AUDIENCE", "TIDEWIRE_AUTH_JWT_KEY_FILE"
	for key, value := range map[string]string{keyFile: file, "TIDEWIRE_AUTH_JWT_SECRET": longSecret} {
		for given, want := range map[string]string{"": "tokens with the claim aud are refused", "*": "tokens for other apps", "shop": ""} {
			t.Run(key+"/"+given, func(t *testing.T) {
				setEnv(t, map[string]string{"TIDEWIRE_LISTEN": "127.0.0.1:8080", "TIDEWIRE_AUTH": "jwt", key: value, audience: given})
				var out strings.Builder
				faults, err := Check(&out)
				if err != nil {
					t.Fatal(err)
				}
				if !strings.Contains(out.String(), want) || strings.Contains(out.String(), audience) != (want != "") || faults != (given == "*" && key == keyFile) {
					t.Errorf("want %q; faults: %v\n%s", want, faults, &out)
				}
				if c, _ := FromEnv(); c.Auth.AllowsAnyAudience != (given == "*") {
					t.Errorf("the node accepts every audience: %v", c.Auth.AllowsAnyAudience)
				}
			})
		}
	}
}
