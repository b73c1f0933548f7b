package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/usertext"
)

// realms is what a node uses of a krb5.conf.
//
// The library's parser is not used, because it fails at files that MIT's accepts: at a block within a
// realm, at braces in a value, and at an include after the first section. It also keeps only the last
// of several sections with the same name.
type realms struct {
	defaults map[string]string      // It has the section libdefaults.
	kdcs     map[string][]string    // It has the addresses by realm.
	domains  map[string]string      // It has the section domain_realm.
	paths    map[[2]string][]string // It has the realms between that of a client and that of a service.

	lookupSRV func(ctx context.Context, service, proto, name string) (string, []*net.SRV, error)
}

// maxConfigFiles limits how many files a krb5.conf may consist of.
const maxConfigFiles = 64

var (
	includeLine = regexp.MustCompile(`(?m)^[ \t]*include(dir)?[ \t]+(.*\S)`)
	// includedName matches the files that includedir reads. The backups of editors are not among them.
	includedName = regexp.MustCompile(`^([\w-]+|[^.].*\.conf)$`)
)

// readKerberosConfig returns the files that a krb5.conf includes, followed by itself. It skips included
// files that cannot be read, because a krb5.conf is often copied into a container without them.
func readKerberosConfig(name string, seen map[string]bool) (files [][]byte, err error) {
	if seen[name] || len(seen) >= maxConfigFiles {
		return nil, nil
	}
	seen[name] = true
	file, err := usertext.ReadFile(name, usertext.PEM)
	if err != nil {
		return nil, err
	}
	include := func(name string) {
		more, _ := readKerberosConfig(name, seen)
		files = append(files, more...)
	}
	for _, line := range includeLine.FindAllStringSubmatch(string(file), -1) {
		if line[1] == "" {
			include(line[2])
			continue
		}
		entries, _ := os.ReadDir(line[2])
		for _, e := range entries {
			if includedName.MatchString(e.Name()) {
				include(filepath.Join(line[2], e.Name()))
			}
		}
	}
	return append(files, file), nil
}

// parseKerberosConfig parses the result of readKerberosConfig. Only a fault in the last file is an error:
// the included ones belong to other programs, and count up to their first fault.
func parseKerberosConfig(files ...[]byte) (r *realms, err error) {
	r = &realms{
		defaults: map[string]string{}, kdcs: map[string][]string{}, domains: map[string]string{}, paths: map[[2]string][]string{},
		lookupSRV: net.DefaultResolver.LookupSRV,
	}
	for _, file := range files {
		err = r.parse(string(file))
	}
	return r, err
}

func (r *realms) parse(file string) error {
	var (
		section, last string   // last is the name in the line before
		blocks        []string // These are the names of the open blocks. The first is a realm.
	)
	for i, line := range strings.Split(file, "\n") {
		line = strings.TrimSpace(line[:strings.IndexAny(line+"#", "#;")])
		if strings.HasPrefix(line, "{") { // The brace may be in the line after the name.
			blocks, line = append(blocks, last), strings.TrimSpace(line[1:])
		}
		name, value, isSetting := strings.Cut(line, "=")
		name, value = strings.TrimSpace(name), strings.Trim(value, "\"' \t")
		switch {
		case line == "", includeLine.MatchString(line):
			continue
		case line[0] == '[' && (section != "realms" || len(blocks) == 0):
			section, _, _ = strings.Cut(line[1:], "]")
			section, blocks = strings.ToLower(strings.TrimSpace(section)), nil
		case value == "{":
			blocks = append(blocks, name)
		case line[0] == '}' && len(blocks) > 0:
			blocks = blocks[:len(blocks)-1]
		case section == "realms" && (!isSetting || len(blocks) == 0 && strings.HasPrefix(value, "{")):
			return fmt.Errorf("line %d is neither the start of a realm nor a setting within one", i+1)
		default:
			r.set(section, blocks, name, value)
		}
		last = name
	}
	if section == "realms" && len(blocks) > 0 {
		return errors.New("a realm lacks its closing brace")
	}
	return nil
}

// set takes one setting. Of several values for the same name, the first counts unless they form a list.
func (r *realms) set(section string, blocks []string, name, value string) {
	key := strings.ToLower(name)
	list := strings.FieldsFunc(value, func(c rune) bool { return strings.ContainsRune(" \t,\"'*", c) })
	switch {
	case section == "libdefaults" && len(blocks) == 0:
		r.defaults[key] = cmp.Or(r.defaults[key], value)
	case section == "domain_realm":
		r.domains[key] = cmp.Or(r.domains[key], value)
	case section == "capaths" && len(blocks) == 1 && value != ".":
		ends := [2]string{blocks[0], name}
		r.paths[ends] = append(r.paths[ends], list...)
	case section == "realms" && len(blocks) == 1 && key == "kdc":
		for _, addr := range list {
			_, _, err := net.SplitHostPort(addr)
			if err != nil {
				addr = net.JoinHostPort(strings.Trim(addr, "[]"), "88")
			}
			r.kdcs[blocks[0]] = append(r.kdcs[blocks[0]], addr)
		}
	}
}

// ofHost returns the realm of the longest domain that has the host, or "". A domain needs no leading dot.
func (r *realms) ofHost(host string) string {
	realm := r.domains[host]
	for realm == "" && host != "" {
		_, host, _ = strings.Cut(host, ".")
		realm = cmp.Or(r.domains["."+host], r.domains[host])
	}
	return realm
}

// checkKDCs returns an error if the file has no way to find the KDCs of a realm.
func (r *realms) checkKDCs(realm string) error {
	useDNS := strings.ToLower(cmp.Or(r.defaults["dns_lookup_kdc"], r.defaults["dns_fallback"]))
	if len(r.kdcs[realm]) > 0 || slices.Contains([]string{"true", "yes", "on", "1"}, useDNS) {
		return nil
	}
	return fmt.Errorf("TIDEWIRE_KAFKA_KERBEROS_CONFIG names no KDC for the realm %q: add kdc = host:port to it under [realms], "+
		"or dns_lookup_kdc = true under [libdefaults], and check that its included files can be read", realm)
}

// findKDCs returns the addresses of a realm's KDCs.
func (r *realms) findKDCs(ctx context.Context, realm string) (addrs []string, err error) {
	err = r.checkKDCs(realm)
	if err != nil || len(r.kdcs[realm]) > 0 {
		return r.kdcs[realm], err
	}
	for _, proto := range []string{"tcp", "udp"} {
		var records []*net.SRV
		_, records, err = r.lookupSRV(ctx, "kerberos", proto, realm+".")
		for _, srv := range records {
			addrs = append(addrs, net.JoinHostPort(srv.Target, strconv.Itoa(int(srv.Port))))
		}
		if len(addrs) > 0 {
			return addrs, nil
		}
	}
	return nil, fmt.Errorf("look up the KDCs of the realm %q in DNS: %w", realm, cmp.Or(err, errors.New("no record")))
}
