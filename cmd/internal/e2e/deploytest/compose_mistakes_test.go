package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/tidewire/tidewire/cmd/internal/config"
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
		"set by Compose": {"TIDEWIRE_ADMIN_TOKEN=0123456789abcdef0123456789abcdef\nTIDEWIRE_CLUSTER_SECRET=fedcba9876543210fedcba9876543210\nTIDEWIRE_ROLE=none\nTIDEWIRE_PUBLISH=0.0.0.0", ""},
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
