package login

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/iana/errorcode"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/iana/nametype"
	"github.com/jcmturner/gokrb5/v8/iana/patype"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
)

// This file asks KDCs for tickets (RFC 4120, sections 3.1 and 3.3). The library encodes, encrypts and
// verifies the messages. Its client is not used: that cannot be cancelled, allocates whatever length
// an answer claims, reduces the KDC's error codes to text, and starts goroutines that nobody can
// wait for.

const (
	// kdcPatience is how long one KDC may take before the next one is asked as well.
	kdcPatience = 500 * time.Millisecond
	// maxKDCAnswer is far above the 64 KiB that a ticket of Active Directory may have.
	maxKDCAnswer = 1 << 20
	// maxRealms limits the realms between ours and a broker's.
	maxRealms = 6

	checkKDCs = "check the kdc lines of TIDEWIRE_KAFKA_KERBEROS_CONFIG, and that the firewall allows TCP to them"
)

// A ticket lets its client log in to one service.
type ticket struct {
	client *principal
	ticket messages.Ticket
	key    types.EncryptionKey // the session key
}

// serviceTicket logs in with the keytab, and gets a ticket for the service on host.
func (p *principal) serviceTicket(ctx context.Context, b *backoff, service, host string) (t expiring[ticket], err error) {
	defer recoverAsError(&err)
	granting, err := p.loginUnlessPaused(ctx, b)
	if err != nil {
		return t, fmt.Errorf("log in to Kerberos as %s: %w", p, err)
	}
	broker := types.PrincipalName{NameType: nametype.KRB_NT_PRINCIPAL, NameString: []string{service, host}}
	realm := p.credentials.Domain()
	brokerRealm := cmp.Or(p.config.ResolveRealm(host), realm)
	for range maxRealms {
		want := broker
		if realm != brokerRealm {
			want = types.PrincipalName{NameType: nametype.KRB_NT_SRV_INST, NameString: []string{"krbtgt", brokerRealm}}
		}
		got, err := p.grant(ctx, realm, granting, want)
		if err != nil {
			return t, fmt.Errorf("get a Kerberos ticket for %s@%s: %w", want.PrincipalNameString(), realm, adviseKDC(err))
		}
		name := got.Ticket.SName.NameString
		if len(name) != 2 || name[0] != "krbtgt" {
			// The lifetime is counted from now, because the KDC's clock may differ from ours.
			part := got.DecryptedEncPart
			life := part.EndTime.Sub(cmp.Or(part.StartTime, part.AuthTime))
			return expiring[ticket]{ticket{p, got.Ticket, part.Key}, time.Now().Add(life)}, nil
		}
		// The ticket is for another realm's KDC. If we did not ask for that, it is a referral (RFC 6806).
		if realm == brokerRealm {
			brokerRealm = name[1]
		}
		granting, realm = got, name[1]
	}
	return t, fmt.Errorf("the KDCs refer to each other for %s: name its realm in [domain_realm] of TIDEWIRE_KAFKA_KERBEROS_CONFIG", host)
}

// loginUnlessPaused is login with a pause after each refusal. The KDCs of a realm count as one server.
func (p *principal) loginUnlessPaused(ctx context.Context, b *backoff) (granting messages.KDCRepFields, err error) {
	attempts, realm := b.of(p.id), p.credentials.Domain()
	err = attempts.begin(ctx, realm)
	if err != nil {
		return granting, err
	}
	granting, err = p.login(ctx)
	err = adviseKDC(err)
	attempts.end(realm, err, kdcPauses(err))
	return granting, err
}

// kdcPauses returns the pauses after an error of login, or nil if it is no refusal.
func kdcPauses(err error) *schedule {
	switch kdcCode(err) {
	case errorcode.KDC_ERR_PREAUTH_FAILED, errorcode.KRB_AP_ERR_BAD_INTEGRITY:
		return &keyPauses
	case errorcode.KDC_ERR_NONE, errorcode.KDC_ERR_SVC_UNAVAILABLE:
		if !errors.Is(err, errNewKeytab) {
			return nil
		}
	}
	return &briefPauses
}

// kdcCode returns the code of a KDC's refusal, and KDC_ERR_NONE for any other error.
func kdcCode(err error) int32 {
	var refusal messages.KRBError
	if !errors.As(err, &refusal) {
		return errorcode.KDC_ERR_NONE
	}
	return refusal.ErrorCode
}

// login gets a ticket-granting ticket.
func (p *principal) login(ctx context.Context) (none messages.KDCRepFields, err error) {
	defer recoverAsError(&err)
	realm := p.credentials.Domain()
	req, err := messages.NewASReqForTGT(realm, p.config, p.credentials.CName())
	if err != nil {
		return none, err
	}
	answer, err := p.ask(ctx, realm, &req)
	var refusal messages.KRBError
	if errors.As(err, &refusal) && refusal.ErrorCode == errorcode.KDC_ERR_PREAUTH_REQUIRED {
		req.PAData, err = p.preauthenticate(refusal)
		if err != nil {
			return none, err
		}
		answer, err = p.ask(ctx, realm, &req)
	}
	if err != nil {
		return none, err
	}
	var res messages.ASRep
	if err := res.Unmarshal(answer); err != nil {
		return none, err
	}
	if ok, err := res.Verify(p.config, p.credentials, req); !ok {
		return none, fmt.Errorf("%w: %w, and check this machine's clock", err, errNewKeytab)
	}
	return res.KDCRepFields, nil
}

// preauthenticate encrypts the time with a key of the type that the KDC asks for.
func (p *principal) preauthenticate(refusal messages.KRBError) (types.PADataSequence, error) {
	var methods types.PADataSequence
	if err := methods.Unmarshal(refusal.EData); err != nil {
		return nil, err
	}
	keyType := p.keyTypes[0]
	for _, method := range methods {
		offered, _ := method.GetETypeInfo2() // other methods offer nothing
		if i := slices.IndexFunc(offered, func(o types.ETypeInfo2Entry) bool { return slices.Contains(p.keyTypes, o.EType) }); i >= 0 {
			keyType = offered[i].EType
		}
	}
	key, version, err := p.credentials.Keytab().GetEncryptionKey(p.credentials.CName(), p.credentials.Domain(), 0, keyType)
	if err != nil {
		return nil, err
	}
	now, err := types.GetPAEncTSEncAsnMarshalled()
	if err != nil {
		return nil, err
	}
	encrypted, err := crypto.GetEncryptedData(now, key, keyusage.AS_REQ_PA_ENC_TIMESTAMP, version)
	if err != nil {
		return nil, err
	}
	value, err := encrypted.Marshal()
	return types.PADataSequence{{PADataType: patype.PA_ENC_TIMESTAMP, PADataValue: value}}, err
}

// grant exchanges a ticket-granting ticket for a ticket to service.
func (p *principal) grant(ctx context.Context, realm string, granting messages.KDCRepFields, service types.PrincipalName) (none messages.KDCRepFields, err error) {
	key := granting.DecryptedEncPart.Key
	req, err := messages.NewTGSReq(p.credentials.CName(), realm, p.config, granting.Ticket, key, service, false)
	if err != nil {
		return none, err
	}
	answer, err := p.ask(ctx, realm, &req)
	if err != nil {
		return none, err
	}
	var res messages.TGSRep
	if err := res.Unmarshal(answer); err != nil {
		return none, err
	}
	if err := res.DecryptEncPart(key); err != nil {
		return none, err
	}
	if ok, err := res.Verify(p.config, req); !ok {
		return none, err
	}
	return res.KDCRepFields, nil
}

// kdcs returns the addresses of a realm's KDCs.
func (p *principal) kdcs(realm string) ([]string, error) {
	for _, r := range p.config.Realms {
		if r.Realm == realm && len(r.KDC) > 0 {
			return r.KDC, nil
		}
	}
	return nil, fmt.Errorf("TIDEWIRE_KAFKA_KERBEROS_CONFIG names no KDC for the realm %q: add kdc = host:port to it under [realms]. DNS is not asked, and included files are not read", realm)
}

// ask returns the first answer of a realm's KDCs. It starts with the next one when the last has
// failed or has taken kdcPatience. If the KDC refuses, the error is a messages.KRBError.
func (p *principal) ask(ctx context.Context, realm string, req interface{ Marshal() ([]byte, error) }) ([]byte, error) {
	addrs, err := p.kdcs(realm)
	if err != nil {
		return nil, err
	}
	request, err := req.Marshal()
	if err != nil {
		return nil, err
	}
	type result struct {
		answer []byte
		err    error
	}
	ctx, cancel := context.WithCancel(ctx)
	results, running := make(chan result), 0
	defer func() {
		cancel()
		for range running {
			<-results
		}
	}()
	var failure error
	for running > 0 || len(addrs) > 0 {
		if len(addrs) > 0 {
			addr := addrs[0]
			addrs = addrs[1:]
			running++
			go func() {
				answer, err := exchangeWithKDC(ctx, addr, request)
				results <- result{answer, err}
			}()
		}
		select {
		case <-time.After(kdcPatience):
		case r := <-results:
			running--
			if r.err != nil {
				failure = r.err
				continue
			}
			var refusal messages.KRBError
			if refusal.Unmarshal(r.answer) == nil {
				return nil, refusal
			}
			return r.answer, nil
		}
	}
	return nil, fmt.Errorf("no KDC answers: %w: %s", failure, checkKDCs)
}

// exchangeWithKDC sends one request over TCP (RFC 4120, section 7.2.2). All KDCs must offer TCP,
// and tickets are often too large for UDP.
func exchangeWithKDC(ctx context.Context, addr string, request []byte) ([]byte, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	if _, err := conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(request))), request...)); err != nil {
		return nil, err
	}
	var size uint32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	if size > maxKDCAnswer {
		return nil, fmt.Errorf("%s is not a KDC", addr)
	}
	answer := make([]byte, size)
	_, err = io.ReadFull(conn, answer)
	return answer, err
}

var errNewKeytab = errors.New("if the principal's key has changed, replace the file of TIDEWIRE_KAFKA_KERBEROS_KEYTAB")

// adviseKDC adds what to do to a KDC's refusal.
func adviseKDC(err error) error {
	var refusal messages.KRBError
	if !errors.As(err, &refusal) {
		return err
	}
	var do string
	switch refusal.ErrorCode {
	case errorcode.KDC_ERR_S_PRINCIPAL_UNKNOWN:
		do = "use the brokers' host names as their principals have them, in TIDEWIRE_KAFKA_BROKERS and in Kafka's advertised.listeners, " +
			"and set TIDEWIRE_KAFKA_KERBEROS_SERVICE to their sasl.kerberos.service.name"
	case errorcode.KDC_ERR_C_PRINCIPAL_UNKNOWN, errorcode.KDC_ERR_CLIENT_REVOKED, errorcode.KDC_ERR_NAME_EXP, errorcode.KDC_ERR_KEY_EXPIRED:
		do = "ask the KDC's administrator to create, unlock or renew the principal"
	case errorcode.KDC_ERR_PREAUTH_FAILED, errorcode.KRB_AP_ERR_BAD_INTEGRITY:
		do = errNewKeytab.Error()
	case errorcode.KRB_AP_ERR_SKEW:
		do = "set this machine's clock"
	case errorcode.KDC_ERR_ETYPE_NOSUPP:
		do = "enable AES for this principal and the brokers' at the KDC"
	default:
		return err
	}
	return fmt.Errorf("%w: %s", err, do)
}
