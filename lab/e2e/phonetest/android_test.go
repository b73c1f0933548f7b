//go:build unix

package phonetest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

const androidExample = testdata + "/../examples/android/"

// TestAndroid runs the activities and the worker of examples/android on Robolectric, with the node
// and the backend of its README. The cases are in testdata/phones/kotlin/android/test.
func TestAndroid(t *testing.T) {
	t.Parallel()
	const kotlin language = "kotlin"
	if !slices.Contains(languages(t), kotlin) {
		t.Skip("the example needs Kotlin")
	}
	secretFile := filepath.Join(t.TempDir(), "jwt-secret")
	if err := os.WriteFile(secretFile, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	kafka := kafkatest.Fake(t, kfake.SeedTopics(2, "orders"))
	node := nodetest.Start(t, 1, kafka.Brokers(), "orders", "TIDEWIRE_STATE=orders", "TIDEWIRE_KAFKA_PUBLISH_TOPICS=orders",
		"TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+secret, "TIDEWIRE_USER_SUB=/orders/${sub}/*", "TIDEWIRE_USER_PUB=/orders/${sub}/*")[0]
	backend := terminal.Start(t, testdata+"/..", terminal.Env("PORT=0", "TIDEWIRE_AUTH_JWT_SECRET_FILE="+secretFile),
		"exec node examples/my-orders/server.mjs")
	const address = `http://127\.0\.0\.1:\d+`
	backend.Until(t, address+"/$", 1)

	ctx, cancel := context.WithTimeout(t.Context(), 10*waitTime) // It starts two Androids, and each case may wait.
	defer cancel()
	cmd := exec.CommandContext(ctx, kotlin.script(), "android")
	cmd.Env = append(os.Environ(), "NODE="+node.Client, "BACKEND="+regexp.MustCompile(address).FindString(backend.Said()))
	cmd.WaitDelay = waitTime
	out, err := cmd.CombinedOutput()
	// Robolectric leaves out an Android that it cannot run, so each case must have counted twice.
	cases := strings.Count(readText(t, testdata+"/phones/kotlin/android/test/AppTest.kt"), "@Test\n")
	if want := fmt.Sprintf("OK (%d tests)", 2*cases); err != nil || !strings.Contains(string(out), want) {
		t.Errorf("%v; want %s, and it printed:\n%s", err, want, out)
	}
}

// No test may run the example's Gradle files, because Android's plugin needs Google's repository and
// an SDK. So they must describe the app that Maven builds and Robolectric runs.
func TestAndroidGradleAgreesWithMaven(t *testing.T) {
	t.Parallel()
	gradle := readText(t, androidExample+"build.gradle.kts") + readText(t, androidExample+"app/build.gradle.kts")
	pom := readText(t, testdata+"/phones/kotlin/android/pom.xml")
	cases := readText(t, testdata+"/phones/kotlin/android/test/AppTest.kt")
	// all returns the distinct matches of a pattern, each as its groups with colons between them.
	all := func(text, pattern string) (found []string) {
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
			found = append(found, strings.ReplaceAll(strings.Join(match[1:], ":"), "_", "."))
		}
		slices.Sort(found)
		return slices.Compact(found)
	}
	// The Kotlin plugin of Gradle adds the standard library, whose version is a property in the POM.
	const appDependency = `<groupId>(.*)</groupId>\s+<artifactId>(.*)</artifactId>\s+<version>(\d.*)</version>\s+</dependency>`
	for what, pair := range map[string][2][]string{
		"Kotlin":         {all(gradle, `kotlin\(".*"\) version "(.*?)"`), all(pom, `<kotlin.version>(.*)<`)},
		"JVM target":     {all(gradle, `(?:JVM|VERSION)_(\w+)`), all(pom, `jvmTarget>(.*)<`)},
		"dependencies":   {all(gradle, `implementation\("(.*)"\)`), all(pom, appDependency)},
		"source folders": {all(gradle, `directories\.add\("(.*)"\)`), all(pom, `<sourceDirectory>\$\{example\}/app/(.*)<`)},
		"oldest Android": {all(gradle, `minSdk = (\d+)`), all(cases, `sdk = \[(\d+),`)},
		"newest Android": {all(gradle, `(?:compile|target)Sdk = (\d+)`), all(cases, `sdk = \[.*, (\d+)\]`)},
	} {
		if len(pair[0]) == 0 || !slices.Equal(pair[0], pair[1]) {
			t.Errorf("%s: Gradle has %q, and the tests have %q", what, pair[0], pair[1])
		}
	}

	// Robolectric starts the classes without the manifest, but a phone finds them only through it.
	folder := androidExample + "app/src/main/kotlin/" + strings.ReplaceAll(strings.Join(all(gradle, `namespace = "(.*)"`), ""), ".", "/")
	files, _ := filepath.Glob(folder + "/*.kt") // The pattern is well-formed.
	var sources strings.Builder
	for _, file := range files {
		sources.WriteString(readText(t, file))
	}
	components := all(sources.String(), `(?m)^(?:open )?class (\w+) : \w*(?:Application|Activity|Service)\(\)`)
	declared := all(readText(t, androidExample+"app/src/main/AndroidManifest.xml"), `android:name="\.(\w+)"`)
	if len(components) == 0 || !slices.Equal(components, declared) {
		t.Errorf("the app has the components %q, and its manifest declares %q", components, declared)
	}
}

// Each Kotlin block of the manual that follows a link to a file of the example is a part of that file.
func TestManualQuotesTheAndroidExample(t *testing.T) {
	t.Parallel()
	quotation := regexp.MustCompile("(?s)\\(\\.\\./examples/android/([^)]*\\.kt)\\)[^\n]*(?:\n[^\n]+)*?\n\n```kotlin\n(.*?)```")
	indentation := regexp.MustCompile(`(?m)^ +`)
	quotations := quotation.FindAllStringSubmatch(readText(t, testdata+"/../docs/phones.md"), -1)
	if len(quotations) < 3 {
		t.Errorf("docs/phones.md has %d quotations of the example; want its client, its screen and its worker", len(quotations))
	}
	for _, q := range quotations {
		source := indentation.ReplaceAllString(readText(t, androidExample+q[1]), "")
		if !strings.Contains(source, indentation.ReplaceAllString(q[2], "")) {
			t.Errorf("docs/phones.md quotes what %s does not have:\n%s", q[1], q[2])
		}
	}
}

func readText(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
