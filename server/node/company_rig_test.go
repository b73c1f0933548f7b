package node

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// This file has what TestCompanyKafka needs beside a broker: other programs, MIT's KDC, and a proxy
// with the limits of Azure Event Hubs.

// program finds a program, also where Debian has those for root. Without it, the test is skipped
// unless real Kafkas are required.
func program(t *testing.T, name string) string {
	t.Helper()
	for _, candidate := range []string{name, "/usr/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	if os.Getenv("TIDEWIRE_TEST_KAFKA") != "required" {
		t.Skipf("REAL KAFKA NOT RUN: %s is missing (see TESTING.md)", name)
	}
	t.Fatalf("%s is missing (see TESTING.md)", name)
	return ""
}

func mustRun(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
}

const (
	brokerRealm = "BROKERS.TEST"
	staffRealm  = "STAFF.TEST"  // brokerRealm trusts it
	branchRealm = "BRANCH.TEST" // only staffRealm trusts it
	// brokerHost is a name within a domain. No DNS has it.
	brokerHost = "one.kafka.test"
	// ticketSeconds is how long tickets are valid. The broker accepts them for skewSeconds more.
	ticketSeconds, skewSeconds = 4, 3
)

// A kdc is MIT's KDC on loopback, with three realms. Its krb5.conf forbids DNS, and every program
// gets it in place of the machine's.
type kdc struct {
	dir, conf, addr string
}

func startKDC(t *testing.T) *kdc {
	t.Helper()
	k := &kdc{dir: t.TempDir()}
	k.conf = filepath.Join(k.dir, "krb5.conf")
	k.addr = kafkatest.Address(t)
	var realms string
	for _, realm := range []string{brokerRealm, staffRealm, branchRealm} {
		realms += fmt.Sprintf(`%s = {
  kdc = %s
  kdc_listen = %[2]s
  kdc_tcp_listen = %[2]s
  database_name = %[3]s/%[1]s
  key_stash_file = %[3]s/%[1]s.stash
  host_based_services = kafka
  reject_bad_transit = false
  max_life = %[4]ds
}
`, realm, k.addr, k.dir, ticketSeconds)
	}
	certtest.WriteFile(t, k.conf, fmt.Appendf(nil, `[libdefaults]
default_realm = %s
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
rdns = false
clockskew = %d
[realms]
%s[domain_realm]
localhost = %[1]s
.kafka.test = %[1]s
[logging]
default = STDERR
`, brokerRealm, skewSeconds, realms))
	for _, realm := range []string{brokerRealm, staffRealm, branchRealm} {
		mustRun(t, k.command(t, "kdb5_util", "-r", realm, "-P", "master", "create", "-s"))
	}
	for _, trust := range [][2]string{{brokerRealm, staffRealm}, {staffRealm, branchRealm}} {
		for _, realm := range trust {
			k.admin(t, realm, "addprinc", "-pw", "trust", "krbtgt/"+trust[0]+"@"+trust[1])
		}
	}
	process, err := child.Start(k.command(t, "krb5kdc", "-n", "-r", brokerRealm, "-r", staffRealm, "-r", branchRealm), filepath.Join(k.dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			log := k.log()
			t.Logf("the KDC's log ends with:\n%s", log[max(0, len(log)-4000):])
		}
	})
	eventually(t, "the KDC to start", func() bool { return strings.Contains(k.log(), "commencing operation") })
	return k
}

func (k *kdc) command(t *testing.T, name string, args ...string) *exec.Cmd {
	cmd := exec.Command(program(t, name), args...)
	cmd.Env = append(os.Environ(), "KRB5_CONFIG="+k.conf, "KRB5_KDC_PROFILE="+k.conf)
	return cmd
}

func (k *kdc) admin(t *testing.T, realm string, args ...string) {
	t.Helper()
	mustRun(t, k.command(t, "kadmin.local", append([]string{"-r", realm}, args...)...))
}

// keytab creates a principal, and returns a keytab with keys of these types.
func (k *kdc) keytab(t *testing.T, realm, name, keyTypes string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keytab")
	k.admin(t, realm, "addprinc", "-randkey", name)
	k.admin(t, realm, "ktadd", "-k", file, "-e", keyTypes, name)
	return file
}

func (k *kdc) log() string {
	b, _ := os.ReadFile(filepath.Join(k.dir, "log"))
	return string(b)
}

// eventHubsVersions are the versions of requests that Azure Event Hubs announces, as its users
// report them. It lacks the others that Tidewire knows.
var eventHubsVersions = map[kmsg.Key][2]int16{
	kmsg.Produce: {3, 7}, kmsg.Fetch: {4, 6}, kmsg.ListOffsets: {0, 7}, kmsg.Metadata: {0, 5},
	kmsg.OffsetCommit: {0, 8}, kmsg.OffsetFetch: {0, 8}, kmsg.FindCoordinator: {0, 1}, kmsg.JoinGroup: {0, 7},
	kmsg.Heartbeat: {0, 4}, kmsg.LeaveGroup: {0, 4}, kmsg.SyncGroup: {0, 5}, kmsg.DescribeGroups: {0, 1},
	kmsg.SASLHandshake: {0, 1}, kmsg.ApiVersions: {0, 2}, kmsg.InitProducerID: {0, 1},
	kmsg.OffsetForLeaderEpoch: {0, 0}, kmsg.DescribeConfigs: {0, 2}, kmsg.SASLAuthenticate: {0, 1},
}

// startEventHubs starts a proxy at addr that announces eventHubsVersions for a broker. A request that
// Event Hubs would not take fails the test.
func startEventHubs(t *testing.T, addr, broker string) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	tcpproxy.Start(t, tcpproxy.Config{Addr: addr, Dial: func() (net.Conn, error) {
		server, err := net.Dial("tcp", broker)
		if err != nil {
			return nil, err
		}
		near, far := net.Pipe()
		wg.Go(func() {
			defer server.Close()
			defer far.Close()
			for passRequest(t, far, server) == nil {
			}
		})
		return near, nil
	}})
}

// passRequest forwards one request and its answer.
func passRequest(t *testing.T, client, server net.Conn) error {
	request, err := readKafkaFrame(client)
	if err != nil {
		return err
	}
	key, version := kmsg.Key(binary.BigEndian.Uint16(request)), int16(binary.BigEndian.Uint16(request[2:]))
	if has, ok := eventHubsVersions[key]; !ok || version < has[0] || version > has[1] || len(request) > 1_046_528 {
		t.Errorf("Event Hubs does not take %s v%d of %d bytes", key.Name(), version, len(request))
		return io.EOF
	}
	if err := writeKafkaFrame(server, request); err != nil {
		return err
	}
	answer, err := readKafkaFrame(server)
	if err != nil {
		return err
	}
	if key == kmsg.ApiVersions {
		res := kmsg.ApiVersionsResponse{Version: version}
		for key, has := range eventHubsVersions {
			res.ApiKeys = append(res.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MinVersion: has[0], MaxVersion: has[1]})
		}
		answer = res.AppendTo(answer[:4]) // after the correlation id
	}
	return writeKafkaFrame(client, answer)
}

func readKafkaFrame(r io.Reader) ([]byte, error) {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(r, frame)
	return frame, err
}

func writeKafkaFrame(w io.Writer, frame []byte) error {
	_, err := w.Write(slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame))
	return err
}
