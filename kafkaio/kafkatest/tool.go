package kafkatest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// toolTimeout limits one run of a command-line tool.
const toolTimeout = startTimeout

// Tool runs one of Kafka's command-line tools in its own JVM. class is the name of its class, such
// as org.apache.kafka.tools.TopicCommand. It returns the tool's stdout. An error ends with the
// tool's stderr. The caller passes --bootstrap-server.
func (c *Cluster) Tool(class string, args ...string) (string, error) {
	c.t.Helper()
	src, dir := c.k.source, c.k.dir
	if src == nil { // an external cluster: the newest tools work with any broker
		var err error
		if src, err = findSource("4"); err != nil {
			fail(c.t, err)
		}
		dir = c.t.TempDir()
	}
	ctx, cancel := context.WithTimeout(context.Background(), toolTimeout)
	defer cancel()
	return runTool(src.command(ctx, dir, "", append(src.archiveFlags(), logLevel("warn")), class, args...))
}

func runTool(cmd *exec.Cmd) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return stdout.String(), nil
}

// ConsumerGroupsDescribe returns the output of `kafka-consumer-groups --describe` for a group. It
// has a line for each partition with its offsets, lag and member.
func (c *Cluster) ConsumerGroupsDescribe(group string) string {
	c.t.Helper()
	out, err := c.Tool("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
		"--bootstrap-server", strings.Join(c.Brokers(), ","), "--describe", "--group", group,
		"--timeout", fmt.Sprint(toolTimeout.Milliseconds())) // the default is only 5 s
	if err != nil {
		c.t.Fatalf("describe group %s: %v", group, err)
	}
	return out
}

// Log returns what broker i has logged since its last start, at the level INFO and above.
func (c *Cluster) Log(i int) string {
	c.t.Helper()
	c.ownOnly("read a broker's log")
	text, err := os.ReadFile(c.k.nodes[i].log)
	c.must(err)
	return string(text)
}
