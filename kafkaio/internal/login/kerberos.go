package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/credentials"
	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/segmentio/kafka-go/sasl"

	"github.com/tidewire/tidewire/internal/reload"
)

// Kerberos has the settings for GSSAPI. The principal is Security.Username; if that is empty, it is
// the only one in the keytab.
type Kerberos struct {
	Keytab  string // path of the keytab
	Config  string // path of the krb5.conf that names the KDCs
	Service string // the first part of the brokers' principals; empty: kafka
}

// read returns the keytab, followed by the files of the krb5.conf.
func (k Kerberos) read() ([][]byte, error) {
	keys, err := reload.PEM(k.Keytab)()
	if err != nil {
		return nil, err
	}
	files, err := readKerberosConfig(k.Config, map[string]bool{})
	return append(keys, files...), err
}

// aesTypes are the encryption types that are used, the preferred one first. The older ones are
// deprecated (RFC 8429), and have another format of GSS-API tokens.
var aesTypes = []int32{
	etypeID.AES256_CTS_HMAC_SHA1_96, etypeID.AES128_CTS_HMAC_SHA1_96,
	etypeID.AES256_CTS_HMAC_SHA384_192, etypeID.AES128_CTS_HMAC_SHA256_128,
}

// A principal is the Kerberos identity of a node, with the KDCs that it may ask. It does not change.
type principal struct {
	credentials *credentials.Credentials
	keyTypes    []int32        // those of aesTypes that the keytab has
	config      *config.Config // the options of the library's requests
	realms      *realms
	id          fingerprint // of the files
}

func (p *principal) String() string {
	return p.credentials.CName().PrincipalNameString() + "@" + p.credentials.Domain()
}

// parsePrincipal finds the principal name, which may lack its realm or be empty, in a keytab.
func parsePrincipal(name string, keytabFile []byte, configFiles ...[]byte) (p *principal, err error) {
	defer recoverAsError(&err)
	keys := keytab.New()
	if keys.Unmarshal(keytabFile) != nil { // the library's error may contain the keys
		return nil, errors.New("TIDEWIRE_KAFKA_KERBEROS_KEYTAB is not a keytab, or is damaged: check it with klist -k")
	}
	preferHighestVersion(keys)
	known, err := parseKerberosConfig(configFiles...)
	if err != nil {
		return nil, fmt.Errorf("TIDEWIRE_KAFKA_KERBEROS_CONFIG: %w: want a krb5.conf, of which [realms] with kdc = host:port is enough", err)
	}
	inKeytab, full, err := selectPrincipal(keys, name, known.defaults["default_realm"])
	if err != nil {
		return nil, err
	}
	at := strings.LastIndex(full, "@")
	user, realm := full[:at], full[at+1:]
	var keyTypes []int32
	for i := range keys.Entries {
		e := &keys.Entries[i]
		if e.Principal.String() == inKeytab {
			e.Principal.Components, e.Principal.Realm = strings.Split(user, "/"), realm
			keyTypes = append(keyTypes, e.Key.KeyType)
		}
	}
	isMissing := func(t int32) bool { return !slices.Contains(keyTypes, t) }
	p = &principal{
		credentials: credentials.New(user, realm).WithKeytab(keys), keyTypes: slices.DeleteFunc(slices.Clone(aesTypes), isMissing),
		config: config.New(), realms: known, id: fingerprintOf(append([][]byte{[]byte(name), keytabFile}, configFiles...)...),
	}
	if len(p.keyTypes) == 0 {
		return nil, fmt.Errorf("the keytab has no AES key for %s: create one with aes256-cts-hmac-sha1-96", p)
	}
	// The KDC encrypts its answer with the first type for which it has a key of ours, so those of the
	// keytab come first. It may need one of the others for the session key.
	others := slices.DeleteFunc(slices.Clone(aesTypes), func(t int32) bool { return !isMissing(t) })
	p.config.LibDefaults.DefaultTktEnctypeIDs = slices.Concat(p.keyTypes, others)
	p.config.LibDefaults.DefaultTGSEnctypeIDs = aesTypes
	return p, known.checkKDCs(realm)
}

// selectPrincipal returns the principal that name means, as the keytab spells it and as the KDC gets it.
// The two may differ in case, which Java ignores in a keytab.
func selectPrincipal(keys *keytab.Keytab, name, defaultRealm string) (inKeytab, full string, err error) {
	var all, matching []string
	for _, e := range keys.Entries {
		full := e.Principal.String()
		all = append(all, full)
		if name == "" || name == full || name+"@"+e.Principal.Realm == full {
			matching = append(matching, full)
		}
	}
	if len(slices.Compact(matching)) == 1 {
		return matching[0], matching[0], nil
	}
	if !strings.Contains(name, "@") {
		name += "@" + defaultRealm
	}
	at := slices.IndexFunc(all, func(full string) bool { return strings.EqualFold(full, name) })
	if at >= 0 {
		return all[at], name, nil
	}
	slices.Sort(all)
	return "", "", fmt.Errorf("set TIDEWIRE_KAFKA_SASL_USERNAME to one of the keytab's principals: %q", slices.Compact(all))
}

// preferHighestVersion makes the library use the key with the highest version, as MIT's and Java's clients
// do. By itself it takes the first one with the latest timestamp, but ktutil gives all keys the same when
// it merges keytabs.
func preferHighestVersion(keys *keytab.Keytab) {
	slices.Reverse(keys.Entries) // Of equal keys, Java takes the last in the file.
	sort.SliceStable(keys.Entries, func(i, j int) bool {
		a, b := keys.Entries[i], keys.Entries[j]
		return cmp.Or(cmp.Compare(a.KVNO, b.KVNO), a.Timestamp.Compare(b.Timestamp)) > 0
	})
	for i := range keys.Entries {
		keys.Entries[i].Timestamp = time.Unix(0, 0)
	}
}

// maxBrokerTickets limits for how many brokers a ticket is kept.
const maxBrokerTickets = 1024

// kerberosMechanism is GSSAPI (RFC 4752). Each broker has a principal of its own, and so a ticket.
// Tickets are never renewed: the keytab gets a new one, which also works after the renewable time.
type kerberosMechanism struct {
	principal func() *principal // from the current files
	service   string
	// The KDCs may refuse the key, and the brokers a ticket.
	atKDCs, atBrokers backoff

	mu      sync.Mutex
	closed  bool
	owner   string                         // It is the principal of the tickets.
	tickets map[string]*tokenCache[ticket] // by the broker's host
}

func (s Security) kerberosMechanism() (sasl.Mechanism, error) {
	now, err := reload.New(s.Kerberos.read, func(content [][]byte) (*principal, error) {
		return parsePrincipal(s.Username, content[0], content[1:]...)
	}, func(p *principal, err error) {
		if err != nil {
			s.Log.Error().Err(err).Msg("the new keytab or krb5.conf cannot be used: the old ones stay in use")
			return
		}
		s.Log.Info().Stringer("principal", p).Msg("loaded the keytab and krb5.conf again")
	})
	if err != nil {
		return nil, fmt.Errorf("read the files for Kerberos: %w", err)
	}
	return &kerberosMechanism{
		principal: now.Get, service: cmp.Or(s.Kerberos.Service, "kafka"),
		atKDCs: backoff{file: s.readRefusalFile()}, tickets: map[string]*tokenCache[ticket]{},
	}, nil
}

// Name implements sasl.Mechanism.
func (m *kerberosMechanism) Name() string { return MechanismGSSAPI }

// Username returns the principal for an AuthError.
func (m *kerberosMechanism) Username() string { return m.principal().String() }

// Format keeps package fmt from printing the keys of the tickets.
func (m *kerberosMechanism) Format(f fmt.State, _ rune) {
	fmt.Fprint(f, m.Name(), " as ", m.Username())
}

// Start implements sasl.Mechanism. The broker's host must be in the metadata of ctx.
func (m *kerberosMechanism) Start(ctx context.Context) (sasl.StateMachine, []byte, error) {
	broker := sasl.MetadataFromContext(ctx)
	if broker == nil || broker.Host == "" {
		return nil, nil, errors.New("the broker's host is unknown")
	}
	cache, err := m.ticketsFor(strings.ToLower(strings.TrimSuffix(broker.Host, ".")))
	if err != nil {
		return nil, nil, err
	}
	t, err := cache.get(ctx)
	if err != nil && ctx.Err() != nil {
		return nil, nil, fmt.Errorf("no KDC has answered yet: %w: %s", err, checkKDCs)
	}
	if err != nil {
		return nil, nil, err
	}
	return startGSSAPI(t, Attempt{credential: m.atBrokers.of(m.principal().id)})
}

func (m *kerberosMechanism) ticketsFor(host string) (*tokenCache[ticket], error) {
	owner := m.Username()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil, ErrClosed
	}
	if owner != m.owner { // The keytab may have been replaced because the brokers refuse its principal.
		m.owner = owner
		m.dropTickets()
	}
	if m.tickets[host] == nil {
		if len(m.tickets) >= maxBrokerTickets {
			m.dropTickets()
		}
		m.tickets[host] = newTokenCache(func(ctx context.Context) (expiring[ticket], error) {
			return m.principal().serviceTicket(ctx, &m.atKDCs, m.service, host)
		})
	}
	return m.tickets[host], nil
}

// dropTickets ends the requests to KDCs and forgets all tickets. mu is held.
func (m *kerberosMechanism) dropTickets() {
	for _, cache := range m.tickets {
		cache.close()
	}
	clear(m.tickets)
}

func (m *kerberosMechanism) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	m.dropTickets()
}
