package kafkatest

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The only user of the SASL listener. The password has the two characters that separate fields in
// SCRAM's messages, so that a client that does not escape them fails.
const (
	saslUser     = "tidewire"
	saslPassword = "s=cret,word"

	scramIterations = 4096 // the minimum that Kafka accepts
)

// createSCRAM stores the user's SCRAM credentials in the cluster, like kafka-configs. (Those for
// PLAIN are in server.properties.)
func (k *cluster) createSCRAM(ctx context.Context) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(k.addresses(func(n *node) int { return n.plain })...))
	if err != nil {
		return err
	}
	defer cl.Close()
	// One request for each mechanism: Kafka refuses a request that has a user twice.
	for _, mechanism := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} {
		err := pollOn(ctx, isTemporary, func() error {
			return failed(kadm.NewClient(cl).AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{
				{User: saslUser, Mechanism: mechanism, Iterations: scramIterations, Password: saslPassword},
			}))
		})
		if err != nil {
			return fmt.Errorf("store SCRAM credentials: %w", err)
		}
	}
	return nil
}
