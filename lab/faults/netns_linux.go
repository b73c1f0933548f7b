package faults

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/tidewire/tidewire/lab/rig"
)

// netns is a network in which each host has its own network namespace. A veth pair connects each
// namespace to a bridge. The bridge also has an address, which is that of rig.Driver.
//
// To cut a direction, the sender gets a wrong hardware address for the receiver. Then packets are
// sent, but no host accepts them, and the other direction still works. That is how a broken network
// behaves. A blackhole route would inform the sender, and a filter needs programs that may be
// missing.
//
// Delay and loss would need netem, which many kernels lack. So the packets are routed through this
// process (tun_linux.go).
//
// The names of namespaces and links start with leftoverPrefix.
type netns struct {
	subnet string // subnet of size /24, such as "10.213.7."

	mu       sync.Mutex
	number   map[string]int // last byte of each host's address
	tuns     *tuns
	impaired map[way]bool
}

const (
	driverNumber = 254
	wrongMAC     = "02:74:77:66:ff:ff"
)

func newNetns() (*netns, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("not root")
	}
	sweepNetns()
	n := &netns{subnet: fmt.Sprintf("10.213.%d.", os.Getpid()%250), number: map[string]int{rig.Driver: driverNumber}, impaired: map[way]bool{}}
	err := ip("", fmt.Sprintf("link add %[1]s type bridge\nlink set %[1]s address %[2]s\nlink set %[1]s up\naddr add %[3]s/24 dev %[1]s\n",
		n.device("br"), mac(driverNumber), n.addr(rig.Driver)))
	if err == nil {
		err = ip("", "addr add "+strings.Join(n.Strangers(), "/32 dev "+n.device("br")+"\naddr add ")+"/32 dev "+n.device("br")+"\n")
	}
	if err == nil {
		n.tuns = newTuns(n)
		return n, nil
	}
	return nil, errors.Join(err, n.Close())
}

func (n *netns) String() string { return "network namespaces" }

func (n *netns) Device(host string) string { return n.device(host) }

// Strangers returns addresses whose last byte is higher than those of voters.
func (n *netns) Strangers() (addrs []string) {
	for i := range strangers {
		addrs = append(addrs, n.subnet+strconv.Itoa(60+i))
	}
	return addrs
}

func (n *netns) device(host string) string { return ownName(host) }

func (n *netns) addr(host string) string { return n.subnet + strconv.Itoa(n.number[host]) }

func mac(number int) string { return fmt.Sprintf("02:74:77:66:00:%02x", number) }

// Add adds a host. The last byte of its address comes from its name: from 1 for voters, 101 for
// brokers, and 151 for edge nodes.
func (n *netns) Add(host string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.number[host] != 0 {
		return fmt.Errorf("host %s is there already", host)
	}
	number, err := strconv.Atoi(host[1:])
	if err != nil || number < 1 || number > 50 {
		return fmt.Errorf("host name %q: want n1 to n50, k1 to k50 or e1 to e50", host)
	}
	switch host[0] {
	case 'k':
		number += 100
	case 'e':
		number += 150
	}
	n.number[host] = number
	dev := n.device(host)
	if err := ip("", fmt.Sprintf("netns add %[1]s\nlink add %[1]s type veth peer name eth0 netns %[1]s\nlink set %[1]s master %[2]s up\n", dev, n.device("br"))); err != nil {
		return err
	}
	if err := ip(dev, fmt.Sprintf("link set lo up\nlink set eth0 address %s\nlink set eth0 up\naddr add %s/24 dev eth0\n", mac(number), n.addr(host))); err != nil {
		return err
	}
	// Edge nodes use ARP, because fixed addresses for so many hosts would take long.
	if host[0] == 'e' {
		return nil
	}
	for other := range n.number {
		if other != host {
			if err := errors.Join(n.resolve(host, other, false), n.resolve(other, host, false)); err != nil {
				return err
			}
		}
	}
	return nil
}

// resolve sets the hardware address that one host uses for another. It stays until the next call,
// so the host does not ask the network.
func (n *netns) resolve(from, to string, cut bool) error {
	hw := mac(n.number[to])
	if cut {
		hw = wrongMAC
	}
	ns, dev := n.device(from), "eth0"
	if from == rig.Driver {
		ns, dev = "", n.device("br")
	}
	return ip(ns, fmt.Sprintf("neigh replace %s lladdr %s dev %s nud permanent\n", n.addr(to), hw, dev))
}

func (n *netns) Command(host, path string, args ...string) *exec.Cmd {
	if host == rig.Driver {
		return exec.Command(path, args...)
	}
	return exec.Command("ip", append([]string{"netns", "exec", n.device(host), path}, args...)...)
}

func (n *netns) Listen(host string, port int) (string, error) { return n.Dial("", host, port) }

func (n *netns) Dial(_, to string, port int) (string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.number[to] == 0 {
		return "", fmt.Errorf("no host %s", to)
	}
	return fmt.Sprintf("%s:%d", n.addr(to), port), nil
}

func (n *netns) Impair(from, to string, im Impairment) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.number[from] == 0 || n.number[to] == 0 {
		return fmt.Errorf("impair %s to %s: no such host", from, to)
	}
	n.impaired[way{from, to}] = im != Impairment{}
	return errors.Join(n.resolve(from, to, im.Cut), n.tuns.set(from, to, im))
}

func (n *netns) Heal() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	var errs []error
	for w, bad := range n.impaired {
		if bad {
			errs = append(errs, n.resolve(w.from, w.to, false), n.tuns.set(w.from, w.to, Impairment{}))
		}
	}
	clear(n.impaired)
	return errors.Join(errs...)
}

func (n *netns) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.tuns != nil {
		n.tuns.close()
	}
	var errs []error
	for host := range n.number {
		if host != rig.Driver {
			// Delete the link first, because the kernel deletes a namespace and its end of the link
			// later.
			errs = append(errs, ip("", fmt.Sprintf("link del %[1]s\nnetns del %[1]s\n", n.device(host))))
		}
	}
	return errors.Join(append(errs, ip("", "link del "+n.device("br")+"\n"))...)
}

// ip runs commands of iproute2 in a namespace, or in that of this process if ns is empty.
func ip(ns, batch string) error {
	args := []string{"-batch", "-"}
	if ns != "" {
		args = append([]string{"-n", ns}, args...)
	}
	cmd := exec.Command("ip", args...)
	cmd.Stdin = strings.NewReader(batch)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s\n%s", strings.Join(args, " "), err, bytes.TrimSpace(out), batch)
	}
	return nil
}

// sweepNetns deletes the namespaces and links of killed runs. It ignores errors, because they do
// not disturb other runs.
func sweepNetns() {
	out, _ := exec.Command("ip", "netns", "list").Output()
	for line := range strings.Lines(string(out)) {
		name := strings.Fields(line + " -")[0]
		if !abandoned(name) {
			continue
		}
		pids, _ := exec.Command("ip", "netns", "pids", name).Output()
		for _, p := range strings.Fields(string(pids)) {
			if pid, err := strconv.Atoi(p); err == nil {
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
		}
		_ = exec.Command("ip", "netns", "del", name).Run()
	}
	links, _ := os.ReadDir("/sys/class/net")
	for _, l := range links {
		if abandoned(l.Name()) {
			_ = exec.Command("ip", "link", "del", l.Name()).Run()
		}
	}
}
