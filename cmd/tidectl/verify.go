package main

import (
	"compress/gzip"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/lab/verify"
)

const verifySynopsis = `verify [flags]

Puts load on a cluster and compares what Kafka has with what every client got. It reports records that were lost,
duplicated or out of order, positions that differ between nodes, acknowledged publishes that are missing or arrived
twice, and gaps that were reported wrongly or not at all. It also measures the longest time without records and the
time that clients took to resume.

It writes to the topics, partly in transactions that it aborts, so use separate topics. The nodes must expose them
(TIDEWIRE_KAFKA_TOPICS) and accept publishes to them (TIDEWIRE_KAFKA_PUBLISH_TOPICS), unless you pass
-publishers -1. -create creates missing ones.

It keeps everything in memory until the end: about 150 bytes for each record that a subscriber gets, by default
1 GB an hour.

Ctrl-C ends the load early and still reports. Press it twice to stop at once. Exit codes: 0 no fault found,
1 a fault found, or the run failed, 2 wrong usage.

  tidectl verify -topics verify -create -duration 1m
  tidectl verify -topics verify -state verify-state -create
  tidectl verify -topics verify -o json -history run.json.gz
  tidectl verify -judge run.json.gz`

// errBroken ends verify after it has found a broken guarantee. The report has the details.
var errBroken = errors.New("a guarantee was broken")

func runVerify(ctx context.Context, args []string, e env) error {
	f := flags("verify", verifySynopsis, e)
	var c clientFlags
	c.register(f, e)
	var o verify.Options
	var k kafkaFlags
	k.register(f, e)
	topics := f.String("topics", "", "`topics` to use, separated by commas")
	f.StringVar(&o.State, "state", "", "`topic` that Kafka compacts, for clients that follow the current state; empty: none")
	f.BoolVar(&o.Create, "create", false, "create the topics that are missing")
	f.IntVar(&o.Partitions, "partitions", 6, "partitions of a topic that -create makes")
	f.IntVar(&o.Replication, "replication", -1, "replicas of a topic that -create makes; -1: Kafka's default")
	f.DurationVar(&o.Duration, "duration", 30*time.Second, "how long the load runs")
	f.IntVar(&o.Rate, "rate", 200, "records per second written to Kafka; -1: none")
	f.IntVar(&o.PublishRate, "publish-rate", 50, "publishes per second through the nodes")
	f.IntVar(&o.Publishers, "publishers", 4, "clients that publish; -1: none")
	f.IntVar(&o.KeySubs, "keys", 6, "subscribers of one key each, per topic; -1: none")
	f.IntVar(&o.Roamers, "roamers", 4, "subscribers per topic that lose their connection and resume on another node; -1: none")
	f.IntVar(&o.SlowSubs, "slow", 2, "subscribers that read slowly, per topic; -1: none")
	f.IntVar(&o.SlowRate, "slow-rate", 16<<10, "`bytes` per second that a slow subscriber reads")
	f.IntVar(&o.Histories, "histories", 2, "subscribers at a time that ask for the history, per topic; -1: none")
	f.DurationVar(&o.CutEvery, "cut-every", 300*time.Millisecond, "how often a roaming subscriber loses its connection; -1s: never")
	f.DurationVar(&o.Settle, "settle", time.Minute, "missing records count as lost when none has arrived for this long after the load")
	f.DurationVar(&o.Limits.Silence, "max-silence", 0, "fail if a subscriber gets no records for longer; 0: never")
	f.DurationVar(&o.Limits.Resume, "max-resume", 0, "fail if a client takes longer to resume after a disconnect; 0: never")
	f.Uint64Var(&o.Seed, "seed", 0, "`seed` for random choices; 0: a new one")
	output := f.String("o", "text", "`form` of the report: text or json")
	keep := f.String("history", "", "write the recorded history to this `file`, compressed if it ends in .gz")
	judge := f.String("judge", "", "only check a `file` that -history wrote")
	rest, err := parse(f, args)
	switch {
	case err != nil:
		return err
	case len(rest) > 0:
		return fmt.Errorf("%w: unexpected argument %q", errUsage, rest[0])
	case *output != "text" && *output != "json":
		return fmt.Errorf("%w: -o must be text or json, not %q", errUsage, *output)
	case o.Duration <= 0 || o.Settle <= 0:
		return fmt.Errorf("%w: -duration and -settle must be above zero", errUsage)
	case *judge == "" && len(usertext.List(*topics)) == 0:
		return fmt.Errorf("%w: name the topics to use with -topics; they are written to", errUsage)
	}
	f.warnZeros("partitions", "rate", "publish-rate", "publishers", "keys", "roamers", "slow", "slow-rate", "histories", "cut-every")
	f.warnIgnored(!o.Create, "without -create", "partitions", "replication")
	f.warnIgnored(k.mechanism == "", "without -kafka-sasl", "kafka-user")
	f.warnIgnored(*judge != "", "with -judge, which uses the settings in its file", "topics", "state", "duration", "max-silence", "max-resume")
	var h verify.History
	if *judge != "" {
		if h, err = readHistory(*judge); err != nil {
			return err
		}
	} else {
		o.Topics, o.Brokers = usertext.List(*topics), usertext.List(k.brokers)
		if o.Token, err = c.fixedToken(e); err != nil {
			return err
		}
		if o.Nodes, o.TLS, err = c.hosts(); err != nil {
			return err
		}
		if o.Kafka, err = k.options(e); err != nil {
			return err
		}
		if h, err = runLoad(ctx, o, e); err != nil {
			// Reading Kafka has failed, but what the clients got may still help.
			if *keep != "" && h.Version != 0 {
				err = errors.Join(err, writeHistory(*keep, &h))
			}
			return c.tokenError(ctx, e, err)
		}
	}
	report := verify.Judge(h)
	if *keep != "" {
		if err := writeHistory(*keep, &h); err != nil {
			return err
		}
	}
	if *output == "json" {
		enc := json.NewEncoder(e.out)
		enc.SetIndent("", "  ")
		err = enc.Encode(struct {
			Clean bool `json:"clean"`
			verify.Report
		}{report.Clean(), report})
	} else {
		err = report.WriteText(e.out)
	}
	switch {
	case err != nil:
		return err
	case !report.Clean():
		return errBroken
	case report.Delivered == 0:
		return errors.New("no client got a record: nothing was checked")
	}
	return nil
}

// progressEvery is the time between two lines of progress.
const progressEvery = 5 * time.Second

// runLoad runs the load and reports progress on standard error.
func runLoad(ctx context.Context, o verify.Options, e env) (verify.History, error) {
	say := func(format string, args ...any) { fmt.Fprintf(e.err, "tidectl: "+format+"\n", args...) }
	o.Progress = say
	d, err := verify.New(o)
	if err != nil {
		return verify.History{}, fmt.Errorf("%w: %w", errUsage, err)
	}
	done, reported := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(reported)
		tick := time.NewTicker(progressEvery)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				n := d.Counters()
				if n.Subscribers == 0 {
					say("waiting for Kafka at %s", strings.Join(o.Brokers, ", "))
					continue
				}
				say("%s: %d written, %d aborted, %d published, %d acked, %d delivered, %d of %d subscribed, %d disconnects, %d losses declared",
					d.Now().Round(time.Second), n.Written, n.Aborted, n.Published, n.Acked, n.Delivered, n.Subscribed, n.Subscribers, n.Disconnects, n.Gaps)
			case <-done:
				return
			}
		}
	}()
	h, err := d.Run(ctx)
	close(done)
	<-reported
	if errors.Is(err, context.Canceled) {
		// Not context.Canceled, with which tidectl would exit with 0: that would look like a
		// verdict.
		return h, errors.New("interrupted before the load started: nothing was checked")
	}
	return h, err
}

func writeHistory(name string, h *verify.History) (err error) {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	var w io.Writer = file
	if strings.HasSuffix(name, ".gz") {
		z := gzip.NewWriter(file)
		defer func() { err = errors.Join(err, z.Close()) }()
		w = z
	}
	return json.NewEncoder(w).Encode(h)
}

func readHistory(name string) (h verify.History, err error) {
	file, err := os.Open(name)
	if err != nil {
		return h, err
	}
	defer file.Close()
	var r io.Reader = file
	if strings.HasSuffix(name, ".gz") {
		if r, err = gzip.NewReader(file); err != nil {
			return h, fmt.Errorf("read %s: %w", name, err)
		}
	}
	if err := json.NewDecoder(r).Decode(&h); err != nil {
		return h, fmt.Errorf("read %s: %w", name, err)
	}
	if h.Version != verify.HistoryVersion {
		return h, fmt.Errorf("%s is a history of version %d, but this program needs version %d", name, h.Version, verify.HistoryVersion)
	}
	return h, nil
}

// readTLS returns the TLS settings of two flags: on turns on TLS, and so does ca, the file of a CA.
// Nil: no TLS. flag is the name of the second, for errors.
func readTLS(on bool, flag, ca string) (*tls.Config, error) {
	if !on && ca == "" {
		return nil, nil
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		pem, err := usertext.ReadFile(ca, usertext.PEM)
		if err != nil {
			return nil, fmt.Errorf("%w: %s: %w", errUsage, flag, err)
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%w: %s: %s has no certificate", errUsage, flag, ca)
		}
	}
	return c, nil
}

// kafkaFlags are the flags for connecting to Kafka.
type kafkaFlags struct {
	brokers, ca, mechanism, user string
	tls                          bool
}

func (k *kafkaFlags) register(f *flagSet, e env) {
	f.StringVar(&k.brokers, "kafka", or(e.get("TIDECTL_KAFKA"), "127.0.0.1:9092"), "`addresses` of Kafka's brokers (TIDECTL_KAFKA)")
	f.BoolVar(&k.tls, "kafka-tls", false, "use TLS to Kafka")
	f.StringVar(&k.ca, "kafka-ca", "", "PEM `file` with the CA of Kafka's certificates; turns on -kafka-tls")
	f.StringVar(&k.mechanism, "kafka-sasl", "", "`mechanism`: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; the password is in TIDECTL_KAFKA_PASSWORD")
	f.StringVar(&k.user, "kafka-user", "", "`name` for -kafka-sasl")
}

func (k *kafkaFlags) options(e env) ([]kgo.Opt, error) {
	var opts []kgo.Opt
	if c, err := readTLS(k.tls, "-kafka-ca", k.ca); err != nil {
		return nil, err
	} else if c != nil {
		opts = append(opts, kgo.DialTLSConfig(c))
	}
	password := e.get("TIDECTL_KAFKA_PASSWORD")
	switch strings.ToUpper(k.mechanism) {
	case "":
	case "PLAIN":
		opts = append(opts, kgo.SASL(plain.Auth{User: k.user, Pass: password}.AsMechanism()))
	case "SCRAM-SHA-256":
		opts = append(opts, kgo.SASL(scram.Auth{User: k.user, Pass: password}.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		opts = append(opts, kgo.SASL(scram.Auth{User: k.user, Pass: password}.AsSha512Mechanism()))
	default:
		return nil, fmt.Errorf("%w: -kafka-sasl must be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512, not %q", errUsage, k.mechanism)
	}
	return opts, nil
}
