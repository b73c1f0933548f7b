package login

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/jcmturner/gokrb5/v8/config"
)

// parseKerberosConfig takes the KDCs and the realms of hosts from a krb5.conf. Its other settings
// are ignored, including those for DNS.
//
// The library's parser is not used, because it fails at files that MIT's accepts: at a block within a
// realm, at braces in a value, and at an include after the first section. It also keeps only the last
// of several sections with the same name.
func parseKerberosConfig(file []byte) (*config.Config, error) {
	cfg := config.New()
	cfg.LibDefaults.DefaultTGSEnctypeIDs = aesTypes
	var (
		section, last string   // last is the name in the line before
		blocks        []string // These are the names of the open blocks. The first is a realm.
	)
	for i, line := range strings.Split(string(file), "\n") {
		if comment := strings.IndexAny(line, "#;"); comment >= 0 {
			line = line[:comment]
		}
		line = strings.TrimSpace(line)
		name, value, _ := strings.Cut(line, "=")
		name, value = strings.TrimSpace(name), strings.TrimSpace(value)
		switch {
		case line == "", strings.HasPrefix(line, "include ") || strings.HasPrefix(line, "includedir "):
			continue
		case line[0] == '[':
			section, _, _ = strings.Cut(line[1:], "]")
		case section == "domain_realm" && value != "":
			cfg.DomainRealm[strings.ToLower(name)] = value
		case section != "realms":
		case line == "{", value == "{": // The brace may be in the line after the name.
			blocks = append(blocks, cmp.Or(strings.TrimPrefix(name, "{"), last))
		case line[0] == '}' && len(blocks) > 0:
			blocks = blocks[:len(blocks)-1]
		case !strings.Contains(line, "="), len(blocks) == 0 && value != "":
			return nil, fmt.Errorf("line %d is neither the start of a realm nor a setting within one", i+1)
		case len(blocks) == 1 && strings.EqualFold(name, "kdc") && value != "":
			addKDC(cfg, blocks[0], value)
		}
		last = name
	}
	if len(blocks) > 0 {
		return nil, errors.New("a realm lacks its closing brace")
	}
	return cfg, nil
}

// addKDC adds the value of a kdc line to a realm. Without a port it has that of Kerberos.
func addKDC(cfg *config.Config, realm, addr string) {
	addr = strings.Trim(addr, `"* `) // A star only concerns further files, which are not read.
	_, _, err := net.SplitHostPort(addr)
	if err != nil {
		addr = net.JoinHostPort(strings.Trim(addr, "[]"), "88")
	}
	at := slices.IndexFunc(cfg.Realms, func(r config.Realm) bool { return r.Realm == realm })
	if at < 0 {
		at, cfg.Realms = len(cfg.Realms), append(cfg.Realms, config.Realm{Realm: realm})
	}
	cfg.Realms[at].KDC = append(cfg.Realms[at].KDC, addr)
}
