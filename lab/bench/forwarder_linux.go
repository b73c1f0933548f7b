package bench

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
)

// This file starts nginx or HAProxy in front of one node, as docs/proxies.md configures them to forward TCP.

// forwarderSource is the address from which a proxy connects. Only it must send the PROXY protocol, so other clients
// can still reach the node directly.
const forwarderSource = "127.0.0.2"

// nginxStreamModule is where Debian has the module. Other builds of nginx have it built in.
const nginxStreamModule = "/usr/lib/nginx/modules/ngx_stream_module.so"

// The arguments of both configurations are the proxy's address, the node's, forwarderSource, and a number of clients.
const (
	nginxForwarding = `daemon off;
master_process off;
pid nginx.pid;
events { worker_connections %[4]d; }
stream {
    server {
        listen %[1]s backlog=4096;
        proxy_pass %[2]s;
        proxy_bind %[3]s;
        proxy_connect_timeout 2s;
        proxy_protocol on;
    }
}
`
	haproxyForwarding = `global
    maxconn %[4]d
defaults
    timeout connect 5s
    timeout client 50s
    timeout server 50s
listen live
    mode tcp
    bind %[1]s
    server n1 %[2]s source %[3]s send-proxy-v2
`
)

// startForwarder starts the program nginx or haproxy on the cores of the load, and returns its address.
func (b *bench) startForwarder(ctx context.Context, program, dir, node string, clients int) (*process, string, error) {
	ports, err := freeport.Take(1)
	if err != nil {
		return nil, "", err
	}
	addr, file := fmt.Sprint("127.0.0.1:", ports[0]), filepath.Join(dir, program+".conf")
	room := clients + clients/2 // An attempt may begin before the proxy has closed the last one.
	config, args := fmt.Sprintf(haproxyForwarding, addr, node, forwarderSource, room), []string{"-db", "-f", file}
	if program == "nginx" { // It counts both connections of a client.
		config, args = fmt.Sprintf(nginxForwarding, addr, node, forwarderSource, 2*room+64), []string{"-p", dir, "-c", filepath.Base(file), "-e", "stderr"}
		if _, err := os.Stat(nginxStreamModule); err == nil {
			config = "load_module " + nginxStreamModule + ";\n" + config
		}
	}
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return nil, "", err
	}
	p, err := spawn(b.o.LoadCPUs, filepath.Join(dir, program+".log"), os.Environ(), program, args...)
	if err != nil {
		return nil, "", err
	}
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	err = wait.Poll(ctx, func() error {
		if err := p.died(); err != nil {
			return fmt.Errorf("%w: %w", wait.ErrStop, err)
		}
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		p.Kill()
		return nil, "", err
	}
	return p, addr, nil
}
