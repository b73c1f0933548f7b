package proxytest

import (
	"fmt"
	"testing"
)

// Behind proxies that only forward TCP, the nodes speak TLS themselves, and learn the clients'
// addresses by the PROXY protocol. nginx sends version 1 of it, HAProxy either version.
func TestBehindTCP(t *testing.T) {
	t.Parallel()
	p := findProxies(t)
	cert, key, _, pool := certificate(t)
	c := startCluster(t, 1, "TIDEWIRE_TRUSTED_PROXIES=127.0.0.1", "TIDEWIRE_PROXY_PROTOCOL=true", "TIDEWIRE_TLS_CERT="+cert, "TIDEWIRE_TLS_KEY="+key)

	nginx := freeAddr(t)
	config := c.nodesOf(t, configuration(t, "nginx\n# /etc/nginx/nginx.conf, beside http"))
	p.startNginx(t, nginx, fill(t, config, "listen 443;", "listen "+nginx+";"))

	haproxy, version1 := freeAddr(t), freeAddr(t)
	config = c.nodesOf(t, configuration(t, "haproxy\n# /etc/haproxy/haproxy.cfg, for TCP"))
	p.startHAProxy(t, haproxy, fill(t, config, "bind :443", "bind "+haproxy))
	p.startHAProxy(t, version1, fill(t, config, "bind :443", "bind "+version1, "send-proxy-v2", "send-proxy"))

	for i, d := range []*door{
		{name: "nginx TCP", url: "https://" + nginx + "/", pool: pool},
		{name: "HAProxy TCP", url: "https://" + haproxy + "/", pool: pool},
		{name: "HAProxy TCP version 1", url: "https://" + version1 + "/", pool: pool},
	} {
		d.serves(t, c, fmt.Sprintf("127.0.1.%d", i+1))
	}
}
