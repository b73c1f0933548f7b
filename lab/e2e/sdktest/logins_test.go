package sdktest

import (
	"context"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const loginRunner = "../../../testdata/logins/run.sh"

// signWith lets a library write a new secret into a file, and returns its tokens for the users.
func signWith(t *testing.T, library, secretFile string, users ...string) []string {
	t.Helper()
	mode := os.Getenv("TIDEWIRE_TEST_SDKS")
	if mode == "off" {
		t.Skip("TIDEWIRE_TEST_SDKS=off")
	}
	out, err := exec.Command(loginRunner, library).CombinedOutput()
	if err != nil && mode == "required" {
		t.Fatalf("TIDEWIRE_TEST_SDKS=required, but: %v: %s", err, out)
	}
	if err != nil {
		t.Skipf("NOT RUN: %s cannot be installed: %v: %s", library, err, out)
	}
	sign := exec.Command(loginRunner, append([]string{library, secretFile}, users...)...)
	sign.Stderr = t.Output()
	out, err = sign.Output()
	tokens := strings.Fields(string(out))
	if err != nil || len(tokens) != len(users) {
		t.Fatalf("%v: %s", err, out)
	}
	return tokens
}

// manualSettings returns the variables that follow a library's name in the manual.
func manualSettings(t *testing.T, name, secretFile string) (env []string) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/authentication.md")
	block := regexp.MustCompile("(?s)" + name + ".*?```ini(.*?)```").FindSubmatch(page)
	if block == nil {
		t.Fatalf("the manual has no settings for %s: %v", name, err)
	}
	for line := range strings.FieldsSeq(string(block[1])) {
		env = append(env, strings.NewReplacer("'", "", "jwt-secret", secretFile).Replace(line))
	}
	return env
}

// exchange sends an op unless it is empty, and reads until a message has the wanted text.
func exchange(ctx context.Context, t *testing.T, c *websocket.Conn, op, want string) {
	t.Helper()
	if op != "" {
		if err := c.Write(ctx, websocket.MessageText, []byte(op)); err != nil {
			t.Fatal(err)
		}
	}
	for got := ""; !strings.Contains(got, want); {
		_, message, err := c.Read(ctx)
		if err != nil {
			t.Fatalf("want %s, got %s and then %v", want, got, err)
		}
		got += string(message)
	}
}

// With the manual's settings, users read only their own inbox. A revocation on another node ends only that user's session.
func TestTokensOfRealLibraries(t *testing.T) {
	t.Parallel()
	for library, name := range map[string]string{"django": "Simple JWT", "jjwt": "JJWT"} {
		t.Run(library, func(t *testing.T) {
			t.Parallel()
			users, secretFile := []string{"42", "43"}, filepath.Join(t.TempDir(), "secret")
			tokens := signWith(t, library, secretFile, users...)
			kafka := fake(t)
			kafka.CreateTopic("inbox", 1, nil)
			nodes := nodetest.Start(t, 3, kafka.Brokers(), "inbox", manualSettings(t, name, secretFile)...)
			ctx, cancel := context.WithTimeout(t.Context(), waitTime)
			defer cancel()
			var conns []*websocket.Conn
			for i, user := range users {
				c, _, err := websocket.Dial(ctx, "ws://"+nodes[1].Client+"/ws", &websocket.DialOptions{HTTPHeader: http.Header{"Authorization": {"Bearer " + tokens[i]}}})
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = c.CloseNow() }()
				exchange(ctx, t, c, "", `"user":"`+user+`"`)
				exchange(ctx, t, c, `{"op":"sub","id":1,"subject":"/inbox/`+user+`"}`, `"subbed"`)
				exchange(ctx, t, c, `{"op":"sub","id":2,"subject":"/inbox/`+users[1-i]+`"}`, `"forbidden"`)
				conns = append(conns, c)
			}
			revoke(t, nodes[0], users[0])
			exchange(ctx, t, conns[0], "", `"revoked"`)
			if _, _, err := conns[0].Read(ctx); websocket.CloseStatus(err) != 4001 {
				t.Errorf("want the close code 4001, got %v", err)
			}
			kafkatest.NewProducer(t, kafka.Brokers()).Produce(&kafkatest.Record{Topic: "inbox", Key: []byte(users[1]), Value: []byte(`"afterwards"`)})
			exchange(ctx, t, conns[1], "", "afterwards")
		})
	}
}
