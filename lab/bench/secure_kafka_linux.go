package bench

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/freeport"
)

const scramUser = "bench"

// A secureListener is a second listener of the bench's own Kafka, with TLS and SCRAM.
type secureListener struct {
	port             int
	caFile, pairFile string
	password         string
	tls              *tls.Config // It has the broker's certificate and trusts it, so it serves both sides of a proxy.
}

// newSecureListener chooses the listener's port, and writes its certificate into dir.
func newSecureListener(dir string) (*secureListener, error) {
	l := &secureListener{
		caFile: filepath.Join(dir, "kafka-ca.pem"), pairFile: filepath.Join(dir, "kafka-pair.pem"), password: rand.Text(),
	}
	config, err := writeCertificate(l.caFile, l.pairFile, keyP256)
	if err != nil {
		return nil, err
	}
	cert, err1 := os.ReadFile(l.caFile)
	key, err2 := os.ReadFile(l.pairFile)
	pair, err3 := tls.X509KeyPair(cert, key)
	err4 := os.WriteFile(l.pairFile, slices.Concat(key, cert), 0o600) // Kafka wants both in one file.
	ports, err5 := freeport.Take(1)
	if err := errors.Join(err1, err2, err3, err4, err5); err != nil {
		return nil, err
	}
	config.Certificates, config.ServerName = []tls.Certificate{pair}, "127.0.0.1"
	l.port, l.tls = ports[0], config
	return l, nil
}

func (l *secureListener) addr() string { return fmt.Sprint("127.0.0.1:", l.port) }

// kafkaFlags returns the flags with which benchkafka opens the listener.
func (l *secureListener) kafkaFlags() []string {
	const jaas = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
	return []string{
		"-set", "listeners=,SECURE://" + l.addr(),
		"-set", "advertised.listeners=,SECURE://" + l.addr(),
		"-set", "listener.security.protocol.map=,SECURE:SASL_SSL",
		"-set", "sasl.enabled.mechanisms=SCRAM-SHA-512",
		"-set", "listener.name.secure.scram-sha-512.sasl.jaas.config=" + jaas,
		"-set", "ssl.keystore.type=PEM",
		"-set", "ssl.keystore.location=" + l.pairFile,
	}
}

// createUser stores the nodes' credentials through brokers that need none.
func (l *secureListener) createUser(brokers []string) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), adminWait)
	defer cancel()
	user := kadm.UpsertSCRAM{User: scramUser, Password: l.password, Mechanism: kadm.ScramSha512, Iterations: 4096}
	altered, err := kadm.NewClient(cl).AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{user})
	return errors.Join(err, altered.Error())
}

// nodeEnv returns the variables with which a node logs in.
func (l *secureListener) nodeEnv() []string {
	return []string{
		"TIDEWIRE_KAFKA_TLS=on", "TIDEWIRE_KAFKA_TLS_CA=" + l.caFile, "TIDEWIRE_KAFKA_SASL_MECHANISM=SCRAM-SHA-512",
		"TIDEWIRE_KAFKA_SASL_USERNAME=" + scramUser, "TIDEWIRE_KAFKA_SASL_PASSWORD=" + l.password,
	}
}
