package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/lab/bench/shaper"
	"github.com/tidewire/tidewire/lab/rig"
)

// The scenario mobile has its own network namespace, and so its own Kafka. Hence the names are free.
const pricesTopic, largeTopic, ordersTopic = "prices", "large", "orders"

type mobileServer struct {
	name            string
	port, proxyPort int
}

// mobileServers are one process of each server, which all get the same prices, and an nginx.
type mobileServers struct {
	b       *bench
	prices  *producer
	tagged  *producer // It writes the prices again for Centrifugo, because nodes would send its header to phones.
	proxied bool
	list    []mobileServer
	nodes   []*rig.Nodes
	others  []*process
}

func (s *mobileServers) start(ctx context.Context) error {
	o := &s.b.o
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	err := s.fillTopics(ctx)
	if err == nil && slices.Contains(o.Servers, ServerTidewire) {
		err = s.startServer(ServerTidewire, o.Tidewire)
	}
	if err == nil && o.Previous != "" {
		err = s.startServer(ServerPrevious, o.Previous)
	}
	if err == nil && o.Old != "" {
		err = s.startServer(ServerOld, o.Old)
	}
	if err == nil && o.Centrifugo != "" && slices.Contains(o.Servers, ServerCentrifugo) {
		err = s.startCentrifugo(ctx)
	}
	s.proxied = slices.ContainsFunc(o.linkCases(), func(c linkCase) bool { return c.proxied })
	if err == nil && s.proxied {
		err = s.startNginx()
	}
	for _, node := range s.nodes {
		if err == nil {
			err = node.WaitReady(ctx)
		}
	}
	return err
}

func (s *mobileServers) fillTopics(ctx context.Context) (err error) {
	s.prices, err = newProducer(s.b.brokers, s.b.o.Kafka, pricesTopic, priceSize, time.Millisecond)
	if err != nil {
		return err
	}
	for key := range priceKeys {
		s.prices.keys = append(s.prices.keys, []byte(keyName(key)))
	}
	for _, topic := range []string{pricesTopic, largeTopic, ordersTopic} {
		_, err = createTopic(ctx, s.prices.cl, topic, partitions, true)
		if err != nil {
			return err
		}
	}
	large := &producer{cl: s.prices.cl, topic: largeTopic}
	for row := range largeRows {
		large.write([]byte(keyName(row)), appendValue(nil, time.Now().UnixNano(), 0, largeRowSize))
	}
	return large.flush(ctx)
}

func (s *mobileServers) startServer(name, program string) error {
	ports, err := freeport.Take(2)
	if err != nil {
		return err
	}
	s.list = append(s.list, mobileServer{name, ports[0], ports[1]})
	listen := fmt.Sprint(shaper.Host, ":", ports[0])
	node, err := rig.Voters(rig.Config{
		Program: program, Dir: filepath.Join(s.b.o.Dir, "mobile-"+name), Group: "mobile-" + name,
		Brokers: func(string) ([]string, error) { return s.b.brokers, nil },
		Topics:  pricesTopic + "," + largeTopic + "," + ordersTopic,
		Env:     append([]string{"TIDEWIRE_LISTEN=" + listen, "TIDEWIRE_STATE=" + pricesTopic + "," + largeTopic}, s.b.o.NodeEnv...),
	}, 1)
	if err != nil {
		return err
	}
	s.nodes = append(s.nodes, node)
	return node.Start(0)
}

func (s *mobileServers) startCentrifugo(ctx context.Context) error {
	s.tagged = &producer{cl: s.prices.cl, topic: "tagged", size: priceSize, keys: s.prices.keys, namesChannel: true}
	if _, err := createTopic(ctx, s.tagged.cl, s.tagged.topic, partitions, true); err != nil {
		return err
	}
	c := &contender{tidewire: &tidewire{}}
	err1 := c.startCentrifugo(ctx, s.b, centrifugoSetup{source: s.tagged, servers: 1, host: shaper.Host, history: 1})
	s.others = append(s.others, c.others...)
	ports, err2 := freeport.Take(1)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	s.list = append(s.list, mobileServer{ServerCentrifugo, int(c.addrs[0].Port()), ports[0]})
	return nil
}

// nginxConfig leaves buffers and timeouts at their defaults, as docs/proxies.md does. The user is
// root because the bench's user namespace has no other.
const nginxConfig = `daemon off;
master_process off;
user root;
pid nginx.pid;
events { worker_connections 1024; }
http {
    access_log off;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    map $http_upgrade $tidewire_connection { default upgrade; '' ''; }
    proxy_http_version 1.1;
    proxy_set_header Upgrade $http_upgrade;
    proxy_set_header Connection $tidewire_connection;
    proxy_set_header Host $http_host;
%s}
`

func (s *mobileServers) startNginx() error {
	var servers []byte
	for _, server := range s.list {
		servers = fmt.Appendf(servers, "    server { listen %s:%d; location / { proxy_pass http://%s:%d; } }\n", shaper.Host, server.proxyPort, shaper.Host, server.port)
	}
	err := os.WriteFile(filepath.Join(s.b.o.Dir, "nginx.conf"), fmt.Appendf(nil, nginxConfig, servers), 0o600)
	if err != nil {
		return err
	}
	log := filepath.Join(s.b.o.Dir, "mobile-nginx.log")
	p, err := spawn(s.b.measuredCPUs(), log, os.Environ(), "nginx", "-p", s.b.o.Dir, "-c", "nginx.conf", "-e", "stderr")
	if err == nil {
		s.others = append(s.others, p)
	}
	return err
}

func (s *mobileServers) died() (err error) {
	for _, node := range s.nodes {
		err = errors.Join(err, node.Died())
	}
	for _, p := range s.others {
		err = errors.Join(err, p.died())
	}
	return err
}

func (s *mobileServers) close() {
	for _, p := range s.others {
		p.Kill()
	}
	for _, node := range s.nodes {
		node.Close()
	}
	if s.prices != nil {
		s.prices.cl.Close()
	}
}
