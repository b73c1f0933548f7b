package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/tidewire/tidewire/server/config"
)

// loadWithEnvFile reads docker-compose.yml as Compose does when a file .env with this text is beside it.
func loadWithEnvFile(t *testing.T, text string) *types.Project {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, ".env")
	if err := os.WriteFile(file, []byte(text+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	options, err := cli.NewProjectOptions([]string{root + "docker-compose.yml"}, cli.WithWorkingDirectory(dir), cli.WithEnvFiles(file), cli.WithDotEnv)
	if err != nil {
		t.Fatal(err)
	}
	project, err := options.LoadProject(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range project.Services {
		s.Environment.RemoveEmpty()
	}
	return project
}

// A mistake in .env that would open the data stops one of the two services that the nodes wait for.
// Settings without a mistake pass both.
func TestComposeStopsForMistakes(t *testing.T) {
	const tokens = "TIDEWIRE_AUTH=jwt\nTIDEWIRE_AUTH_JWT_SECRET=0123456789abcdef0123456789abcdef\n"
	for name, c := range map[string]struct{ env, want string }{
		"misspelt name":  {"TIDEWIRE_AUHT=jwt", "rename it to TIDEWIRE_AUTH,"},
		"double quotes":  {tokens + `TIDEWIRE_USER_SUB="/orders/${sub}*"`, "TIDEWIRE_USER_SUB: put its value in single quotes"},
		"no quotes":      {tokens + `TIDEWIRE_USER_PUB=/chat/${sub}*`, "TIDEWIRE_USER_PUB: put its value in single quotes"},
		"single quotes":  {tokens + `TIDEWIRE_USER_SUB='/orders/${sub}/*'`, ""},
		"own variable":   {"topics=chat,orders\nTIDEWIRE_KAFKA_TOPICS=\"${topics}\"", ""},
		"set by Compose": {"TIDEWIRE_ADMIN_TOKEN=0123456789abcdef0123456789abcdef\nTIDEWIRE_CLUSTER_SECRET=fedcba9876543210fedcba9876543210\nTIDEWIRE_ROLE=none\nTIDEWIRE_PUBLISH=0.0.0.0\nTIDEWIRE_AUTH=none", ""},
		"demo":           {exactText(t, root+"demo.env"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			got := firstError(t, loadWithEnvFile(t, c.env))
			if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
				t.Errorf("the error is %q, want %q", got, c.want)
			}
		})
	}
}

// Without a login, Compose publishes the nodes only on loopback, and they refuse forwarded requests and other sites'
// names, unless .env says otherwise.
func TestComposeIsOpenOnLoopbackOnly(t *testing.T) {
	const network = "TIDEWIRE_PUBLISH=0.0.0.0\n"
	for env, wantStart := range map[string]bool{
		"":                             true,
		exactText(t, root+"demo.env"):  true,
		"TIDEWIRE_PUBLISH=127.0.0.1":   true,
		network:                        false,
		"TIDEWIRE_PUBLISH=192.168.1.7": false,
		network + "TIDEWIRE_AUTH=none": true,
		"TIDEWIRE_AUTH=none":           true,
		network + "TIDEWIRE_LOCAL_CONTAINER=true":                                                false,
		network + "TIDEWIRE_AUTH_WEBHOOK=https://auth.example.com/decide":                        true,
		network + "TIDEWIRE_AUTH=jwt\nTIDEWIRE_AUTH_JWT_SECRET=0123456789abcdef0123456789abcdef": true,
	} {
		project := loadWithEnvFile(t, env)
		refusal := firstError(t, project)
		if (refusal == "") != wantStart || !wantStart && !strings.Contains(refusal, "TIDEWIRE_AUTH=none") {
			t.Errorf("with %q the check says %q", env, refusal)
		}
		secrets := makeSecrets(t, project, nil)
		for name, value := range project.Services["n1"].Environment {
			t.Setenv(name, strings.Replace(*value, "/secrets", secrets, 1))
		}
		cfg, err := config.FromEnv()
		if err != nil {
			t.Fatalf("with %q: %v", env, err)
		}
		if want := !strings.Contains(env, "TIDEWIRE_AUTH"); cfg.IsLocalOnly() != want {
			t.Errorf("with %q a node refuses forwarded requests: %v", env, !want)
		}
		hosts := cfg.ClientHosts()
		if hosts == nil || hosts.Contain("stranger.example:8080") || !hosts.Contain("host.docker.internal:8080") || !hosts.Contain("n1:8080") {
			t.Errorf("with %q a node answers to %q", env, hosts)
		}
	}
}

// firstError runs the service secrets, and then what the service check runs. It returns the message
// of the first that fails.
func firstError(t *testing.T, project *types.Project) string {
	dir := t.TempDir()
	s := project.Services["secrets"]
	cmd := exec.CommandContext(t.Context(), s.Command[0], s.Command[1], strings.ReplaceAll(s.Command[2], "/secrets", dir))
	cmd.Env = append(environment(s), "PATH="+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return err.Error() + ": " + string(out)
	}
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "TIDEWIRE_") {
			t.Setenv(name, "")
		}
	}
	for name, value := range project.Services["check"].Environment {
		t.Setenv(name, strings.Replace(*value, "/secrets", dir, 1))
	}
	if _, err := config.FromEnv(); err != nil {
		return err.Error()
	}
	if err := config.Misspelt(); err != nil {
		return err.Error()
	}
	if unknown := config.Unknown(); len(unknown) > 0 {
		t.Errorf("the check reports %v", unknown)
	}
	return ""
}
