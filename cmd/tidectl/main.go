// Command tidectl subscribes, publishes and manages a Tidewire cluster.
//
// It uses clients/go, and /status, /explain, /members and /admin of the nodes. verify and bench have
// their own clients.
//
// Exit codes: 0 done (also when ended by Ctrl-C), 1 failed, 2 wrong usage.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/internal/typo"
	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/server/version"
)

const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process at once
	warnMisspeltVariables(os.Stderr, os.Environ())
	code := run(ctx, os.Args[1:], env{in: os.Stdin, out: os.Stdout, err: os.Stderr, get: getenv})
	stop()
	os.Exit(code)
}

// getenv returns the intended value of a variable. Tokens and passwords may have any characters, so
// they are cleaned no more than a node's own.
func getenv(name string) string {
	if name == secretVariable { // a node uses every byte of it
		return os.Getenv(name)
	}
	if strings.HasSuffix(name, "_TOKEN") || strings.HasSuffix(name, "_PASSWORD") {
		return usertext.Secret(os.Getenv(name))
	}
	return usertext.Value(os.Getenv(name))
}

// env is what a command uses besides its arguments.
type env struct {
	in       io.Reader
	out, err io.Writer
	get      func(name string) string
}

const usage = `tidectl subscribes, publishes and manages a Tidewire cluster.

  tidectl sub SUBJECT...            print records as they come, one JSON object a line
  tidectl pub SUBJECT [VALUE | -]   publish one value, or each line of standard input
  tidectl request SUBJECT VALUE     ask the backend, and print its reply
  tidectl status                    show nodes, groups and partitions
  tidectl explain SUBJECT -user U   say why a user has a record or lacks it
  tidectl members                   list, add and remove nodes
  tidectl seek TOPIC -to PLACE      skip a topic's backlog, or go back in time
  tidectl failover -to CLUSTER_ID   move the cluster to a mirror of its Kafka
  tidectl token -user NAME          make a token for trying things
  tidectl revoke                    revoke tokens, list revocations
  tidectl verify                    put load on a cluster and check its guarantees
  tidectl bench                     measure a cluster, or Tidewire on this machine
  tidectl version

A subject is /topic (records without a key), /topic/key, or a pattern: /topic/*, /topic/a/*.
"tidectl COMMAND -h" explains a command's flags.

Environment: TIDECTL_NODES (clients' addresses, host:port,…), TIDECTL_TOKEN or TIDEWIRE_TOKEN,
TIDECTL_ADMIN (admin addresses), TIDECTL_ADMIN_TOKEN, or _CERT and _KEY, and _CA, which turn on TLS,
TIDECTL_KAFKA (brokers). Exit codes: 0 done, 1 failed, 2 wrong usage.
`

// errUsage marks an error about the arguments.
var errUsage = errors.New("wrong usage")

// run is the whole program. It returns the exit code.
func run(ctx context.Context, args []string, e env) int {
	if len(args) == 0 {
		fmt.Fprint(e.err, usage)
		return exitUsage
	}
	var err error
	switch name := args[0]; name {
	case "sub":
		err = runSub(ctx, args[1:], e)
	case "pub":
		err = runPub(ctx, args[1:], e)
	case "request":
		err = runRequest(ctx, args[1:], e)
	case "status":
		err = runStatus(ctx, args[1:], e)
	case "explain":
		err = runExplain(ctx, args[1:], e)
	case "members":
		err = runMembers(ctx, args[1:], e)
	case "seek":
		err = runSeek(ctx, args[1:], e)
	case "failover":
		err = runFailover(ctx, args[1:], e)
	case "token":
		err = runToken(args[1:], e)
	case "revoke":
		err = runRevoke(ctx, args[1:], e)
	case "verify":
		err = runVerify(ctx, args[1:], e)
	case "bench":
		err = runBench(ctx, args[1:], e)
	case "version", "-version", "--version":
		if len(args) > 1 {
			warn(e.err, "version takes no arguments, and prints that of tidectl: tidectl members shows those of the nodes")
		}
		fmt.Fprintln(e.out, version.Version())
		return exitOK
	case "help", "-h", "-help", "--help":
		fmt.Fprint(e.out, usage)
		return exitOK
	default:
		err = fmt.Errorf("%w: unknown command %q: use sub, pub, request, status, explain, members, seek, failover, token, revoke, verify, bench or version", errUsage, name)
	}
	switch {
	case err == nil || errors.Is(err, flag.ErrHelp):
		return exitOK
	case errors.Is(err, errUsage):
		fmt.Fprintln(e.err, "tidectl:", err)
		return exitUsage
	case errors.Is(ctx.Err(), context.Canceled) && slices.Contains([]string{"members", "seek", "failover", "revoke"}, args[0]):
		fmt.Fprintln(e.err, "tidectl: interrupted. A change may be done in part: run the same command again to finish it")
		return exitFailed
	case ctx.Err() != nil && errors.Is(err, context.Canceled) && !errors.Is(err, tidewire.ErrUncertain):
		return exitOK // Ctrl-C
	default:
		fmt.Fprintln(e.err, "tidectl:", err)
		return exitFailed
	}
}

// flagSet is a flag.FlagSet with the help of its command.
type flagSet struct {
	timetext.FlagSet
	help   func()
	stderr io.Writer
}

// flags returns the flag set of a command. Its help goes to standard output, its errors are
// returned.
func flags(name, synopsis string, e env) *flagSet {
	f := flag.NewFlagSet(name, flag.ContinueOnError)
	f.SetOutput(io.Discard)
	f.Usage = func() {} // package flag calls it after every error, but help is only for -h
	return &flagSet{timetext.FlagSet{FlagSet: f}, func() {
		fmt.Fprintf(e.out, "usage: tidectl %s\n\n", synopsis)
		f.SetOutput(e.out)
		f.PrintDefaults()
	}, e.err}
}

// suggestion returns the flag that was probably meant by a misspelt one.
func suggestion(f *flagSet, err error) (hint string) {
	// Package flag has no type for this error.
	_, wrong, ok := strings.Cut(err.Error(), "flag provided but not defined: -")
	f.VisitAll(func(known *flag.Flag) {
		if ok && hint == "" && typo.Near(wrong, known.Name, min(2, len(known.Name)/3)) {
			hint = fmt.Sprintf(": did you mean -%s?", known.Name)
		}
	})
	return hint
}

// parse reads flags before, between and after the other arguments, and returns those. Everything
// after "--" is an argument.
func parse(f *flagSet, args []string) ([]string, error) {
	var rest []string
	all := args
	for {
		if err := f.Parse(args); err != nil {
			if errors.Is(err, flag.ErrHelp) {
				f.help()
				return nil, err
			}
			return nil, fmt.Errorf("%w: %s%s (see tidectl %s -h)", errUsage, err, suggestion(f, err), f.Name())
		}
		used := len(args) - f.NArg()
		if used > 0 && args[used-1] == "--" {
			return append(rest, f.Args()...), f.checkArguments(all)
		}
		if f.NArg() == 0 {
			return rest, f.checkArguments(all)
		}
		rest = append(rest, f.Arg(0))
		args = f.Args()[1:]
	}
}

func or(a, b string) string {
	if a != "" {
		return a
	}
	return b
}
