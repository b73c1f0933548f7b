// Command tidewire is a node of Tidewire. It is configured by environment variables alone:
//
//	tidewire              runs until SIGTERM or SIGINT
//	tidewire -h           prints the variables
//	tidewire config       prints the values in use, secrets masked
//	tidewire check        prints what the variables leave open, to whom and how to close it, and
//	                      which variables have no effect. It fails for a name that is one typing error
//	                      from a real one, and for a data directory that the node would refuse.
//	                      With --strict the exit code is 3 if there
//	                      is a warning, or a variable that is unknown or has no effect. With --kafka
//	                      it also logs in to Kafka, fails if something is missing there, and shows from
//	                      a sample of each topic what apps will get
//	tidewire healthcheck  requests the node's /healthz, for images without a shell; with --ready its /readyz
//	tidewire version
//
// Exit codes: 0 stopped by the user, 1 failed, 2 wrong configuration or command line, 3 see check.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/gcpacer"
	"github.com/tidewire/tidewire/server/node"
)

const (
	exitOK = iota
	exitFailure
	exitUsage
	exitFaults
)

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

func run(args []string, stdout, stderr io.Writer) int {
	command := ""
	if len(args) > 0 {
		command = args[0]
	}
	if strings.HasPrefix(command, "-") && !slices.Contains([]string{"-h", "--help", "-help", "-version", "--version"}, command) {
		fmt.Fprintf(stderr, "tidewire: unknown flag %s: set variables instead, such as TIDEWIRE_LISTEN=127.0.0.1:8080; `tidewire -h` lists them\n", command)
		return exitUsage
	}
	if command == "check" {
		return check(args[1:], stdout, stderr)
	}
	if slices.Equal(args, []string{"healthcheck", "--ready"}) {
		return healthcheck("/readyz", stderr)
	}
	if len(args) > 1 {
		fmt.Fprintf(stderr, "tidewire: want one command at most, not %q: see tidewire -h\n", strings.Join(args, " "))
		return exitUsage
	}
	switch command {
	case "":
		return serve(stderr)
	case "-h", "--help", "-help", "help":
		return usage(stdout)
	case "config":
		if err := config.Print(stdout); err != nil {
			return misconfigured(stderr, err)
		}
		return exitOK
	case "version", "--version", "-version":
		fmt.Fprintln(stdout, node.Version())
		if module := node.FIPS(); module != "" {
			fmt.Fprintln(stdout, "FIPS 140-3 mode:", module)
		}
		return exitOK
	case "healthcheck":
		return healthcheck("/healthz", stderr)
	}
	fmt.Fprintf(stderr, "tidewire: unknown command %q: see tidewire -h\n", command)
	return exitUsage
}

func check(flags []string, stdout, stderr io.Writer) int {
	var strict, kafka bool
	for _, f := range flags {
		switch f {
		case "--strict", "-strict":
			strict = true
		case "--kafka", "-kafka":
			kafka = true
		case "-h", "--help", "-help":
			return usage(stdout)
		default:
			fmt.Fprintf(stderr, "tidewire: check has the flags --strict and --kafka, not %q\n", f)
			return exitUsage
		}
	}
	faults, err := config.Check(stdout)
	// With --strict, every unknown variable already has an exit code of its own.
	if err == nil && !strict {
		err = config.Misspelt()
	}
	if err != nil {
		return misconfigured(stderr, err)
	}
	cfg, err := config.FromEnv()
	if err != nil {
		return misconfigured(stderr, err)
	}
	// These do not count for --strict, because a folder may keep versions and other projects' files on purpose.
	for _, note := range cfg.SchemaFileNotes() {
		fmt.Fprintln(stdout, "note  TIDEWIRE_SCHEMA_FILES ", note)
	}
	failed := node.CheckDataDir(&cfg, stdout)
	if kafka {
		missing, warned, err := node.CheckKafka(context.Background(), &cfg, stdout)
		if err != nil {
			return misconfigured(stderr, err)
		}
		failed = failed || missing
		faults = faults || warned
	}
	if failed {
		return exitFailure
	}
	if strict && faults {
		return exitFaults
	}
	return exitOK
}

func usage(w io.Writer) int {
	fmt.Fprint(w, `tidewire opens the topics of a Kafka cluster to web and mobile apps over WebSocket.

Usage:
  tidewire              run a node until SIGTERM or Ctrl-C
  tidewire config       print the values in use, secrets masked
  tidewire check        print what the settings leave open, to whom, how to close it, and which have no effect.
                        It fails for a wrong value, and for a name that is one typing error from a real one.
                        It exits with 1 if the node would refuse its data directory, such as another node's.
                        With --strict the exit code is 3 if there is a warning or a variable without effect.
                        With --kafka it also logs in to Kafka, exits with 1 if something is missing there,
                        and shows from a sample of each topic what apps will get
  tidewire healthcheck  request this node's /healthz: exit 0 if it answers. With --ready: exit 0 if it is ready
  tidewire version

Environment variables configure it. It needs brokers, topics, and either TIDEWIRE_AUTH or an address on loopback:

  TIDEWIRE_KAFKA_BROKERS=127.0.0.1:9092 TIDEWIRE_KAFKA_TOPICS=prices TIDEWIRE_LISTEN=127.0.0.1:8080 tidewire

`)
	if err := config.Usage(w); err != nil {
		return exitFailure
	}
	return exitOK
}

func misconfigured(w io.Writer, err error) int {
	for line := range strings.Lines(err.Error()) {
		fmt.Fprintln(w, "tidewire: "+strings.TrimSuffix(line, "\n"))
	}
	for _, name := range config.Unknown() {
		fmt.Fprintf(w, "tidewire: there is no variable %s\n", name)
	}
	fmt.Fprintln(w, "tidewire: correct the settings; `tidewire -h` lists the variables")
	return exitUsage
}

func serve(stderr io.Writer) int {
	// Without this, Go would end the process when it writes to a closed pipe on its standard
	// output or error. The program that reads the log may stop, but the node must not.
	signal.Ignore(syscall.SIGPIPE)
	// zerolog's own format has whole seconds, but much happens within one second when a node dies.
	zerolog.TimeFieldFormat = "2006-01-02T15:04:05.000Z07:00"
	zerolog.DurationFieldInteger = true // whole milliseconds
	cfg, err := config.FromEnv()
	if err != nil {
		return misconfigured(stderr, err)
	}
	for _, name := range config.Unknown() {
		cfg.Log.Warn().Str("variable", name).Msg("ignored an unknown variable")
	}
	for _, s := range cfg.Ineffective {
		cfg.Log.Warn().Str("variable", s.Variable).Str("value", s.Value).Msg("the setting has no effect: " + s.Why)
	}
	for _, s := range cfg.Misconfigurations {
		cfg.Log.Warn().Str("variable", s.Variable).Str("remedy", s.Remedy).Msg(s.What)
	}
	for _, note := range cfg.SchemaFileNotes() {
		cfg.Log.Warn().Str("variable", "TIDEWIRE_SCHEMA_FILES").Msg(note)
	}
	cfg.LimitMemory()
	raiseTimerSlack()
	syscall.Umask(0o077) // only the node's user may read its files
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	// A second signal ends the process at once, without a clean stop.
	context.AfterFunc(ctx, stop)
	for {
		n, err := node.New(cfg)
		if err == nil {
			stopPacer := gcpacer.Start(n.CachedBytes)
			err = n.Run(ctx)
			stopPacer()
		}
		switch {
		case err == nil:
			return exitOK
		case errors.Is(err, replication.ErrPlaceLost) && ctx.Err() == nil:
			cfg.Log.Warn().Msg("restarting this edge node with an empty state")
		default:
			fmt.Fprintln(stderr, "tidewire:", err)
			return exitFailure
		}
	}
}

func healthcheck(path string, stderr io.Writer) int {
	config.TidyEnv()
	addr := os.Getenv("TIDEWIRE_ADMIN_LISTEN")
	if addr == "" {
		addr = config.Defaults().AdminListen
	}
	// The certificate is for the names that others use, so it cannot be checked here. The request
	// goes to this machine only, and has no secrets.
	client := http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	res, err := client.Get(usertext.LocalURL(addr, os.Getenv("TIDEWIRE_ADMIN_TLS_CERT") != "") + path)
	if err != nil {
		fmt.Fprintln(stderr, "tidewire healthcheck:", err)
		return exitFailure
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode != http.StatusOK {
		why, _ := io.ReadAll(io.LimitReader(res.Body, 4<<10)) // the status is enough if this fails
		fmt.Fprintln(stderr, "tidewire healthcheck:", res.Status, strings.TrimSpace(string(why)))
		return exitFailure
	}
	return exitOK
}
