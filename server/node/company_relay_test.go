package node

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/iana/errorcode"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// This file has relays that make MIT's KDC and Apache Kafka answer as other servers do. Both protocols
// have the same frames.

// serveFrames answers each frame with the function that connect has returned for its connection.
func serveFrames(t *testing.T, connect func() func([]byte) ([]byte, error)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	failOn(t, err)
	var wg sync.WaitGroup
	t.Cleanup(func() { _ = listener.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			wg.Go(func() {
				defer conn.Close()
				for answer := connect(); ; {
					frame, err := readKafkaFrame(conn)
					if err == nil {
						frame, err = answer(frame)
					}
					if err != nil || writeKafkaFrame(conn, frame) != nil {
						return
					}
				}
			})
		}
	})
	return listener.Addr().String()
}

func serveKDC(t *testing.T, answer func([]byte) ([]byte, error)) string {
	return serveFrames(t, func() func([]byte) ([]byte, error) { return answer })
}

func exchangeFrames(conn net.Conn, request []byte) ([]byte, error) {
	err := writeKafkaFrame(conn, request)
	if err != nil {
		return nil, err
	}
	return readKafkaFrame(conn)
}

func (k *kdc) ask(request []byte) ([]byte, error) {
	conn, err := net.Dial("tcp", k.addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return exchangeFrames(conn, request)
}

func kdcError(code int32) ([]byte, error) {
	refusal := messages.NewKRBError(types.NewPrincipalName(2, "krbtgt/"+brokerRealm), brokerRealm, code, "")
	return refusal.Marshal()
}

func unavailableKDC(t *testing.T) string {
	return serveKDC(t, func([]byte) ([]byte, error) { return kdcError(errorcode.KDC_ERR_SVC_UNAVAILABLE) })
}

// namingVersion returns a KDC that names the version of the client's key, as Active Directory does.
func (k *kdc) namingVersion(t *testing.T, version int) string {
	return serveKDC(t, func(request []byte) ([]byte, error) {
		answer, err := k.ask(request)
		var res messages.ASRep
		if err != nil || res.Unmarshal(answer) != nil {
			return answer, err
		}
		res.EncPart.KVNO = version
		return res.Marshal()
	})
}

// withoutReferrals returns a KDC that refuses the option with which clients ask for a referral.
func (k *kdc) withoutReferrals(t *testing.T) string {
	return serveKDC(t, func(request []byte) ([]byte, error) {
		var req messages.TGSReq
		if req.Unmarshal(request) == nil && types.IsFlagSet(&req.ReqBody.KDCOptions, flags.Canonicalize) {
			return kdcError(errorcode.KDC_ERR_BADOPTION)
		}
		return k.ask(request)
	})
}

// overUDP returns a KDC whose TCP port is closed.
func (k *kdc) overUDP(t *testing.T) string {
	conn, err := net.ListenPacket("udp", kafkatest.Address(t))
	failOn(t, err)
	var wg sync.WaitGroup
	t.Cleanup(func() { _ = conn.Close(); wg.Wait() })
	wg.Go(func() {
		for request := make([]byte, 64<<10); ; {
			n, from, err := conn.ReadFrom(request)
			if err != nil {
				return
			}
			answer, _ := k.ask(request[:n])
			_, _ = conn.WriteTo(answer, from)
		}
	})
	return conn.LocalAddr().String()
}

// likeRedpanda returns a broker that answers a ticket with an empty token, and then encrypts its offer of
// security layers. It rotates that token by so many bytes.
func (co *company) likeRedpanda(t *testing.T, rotation int) string {
	keys, err := keytab.Load(co.domainKeytab)
	failOn(t, err)
	addr := serveFrames(t, func() func([]byte) ([]byte, error) {
		broker, err := net.Dial("tcp", strings.Replace(co.listens["DOMAIN"], brokerHost, "127.0.0.1", 1))
		if err != nil {
			return func([]byte) ([]byte, error) { return nil, err }
		}
		t.Cleanup(func() { _ = broker.Close() })
		return (&sealingRelay{broker: broker, keys: keys, rotation: rotation}).answer
	})
	return strings.Replace(addr, "127.0.0.1", brokerHost, 1)
}

// A sealingRelay is one connection of likeRedpanda.
type sealingRelay struct {
	broker   net.Conn
	keys     *keytab.Keytab
	rotation int
	offer    []byte
	done     bool
}

func (r *sealingRelay) answer(request []byte) ([]byte, error) {
	if r.done || kmsg.Key(binary.BigEndian.Uint16(request)) != kmsg.SASLAuthenticate {
		return exchangeFrames(r.broker, request)
	}
	res := kmsg.SASLAuthenticateResponse{Version: int16(binary.BigEndian.Uint16(request[2:]))}
	header := slices.Clone(request[4:8])
	if res.IsFlexible() {
		header = append(header, 0)
	}
	if r.offer != nil {
		res.SASLAuthBytes, r.done = r.offer, true
		return res.AppendTo(header), nil
	}
	answer, err := exchangeFrames(r.broker, request)
	if err != nil || res.ReadFrom(answer[len(header):]) != nil || res.ErrorCode != 0 {
		return answer, err
	}
	r.offer, err = r.seal(request, res.SASLAuthBytes)
	res.SASLAuthBytes = nil
	return res.AppendTo(header), err
}

// seal encrypts a signed offer with the key that the client has sent along with its ticket.
func (r *sealingRelay) seal(request, offer []byte) ([]byte, error) {
	const beforeTicket = "\xf7\x12\x01\x02\x02\x01\x00" // The OID of Kerberos ends so, and the type of the token follows.
	_, ticket, _ := bytes.Cut(request, []byte(beforeTicket))
	var req messages.APReq
	if req.Unmarshal(ticket) != nil || req.Ticket.DecryptEncPart(r.keys, nil) != nil || req.DecryptAuthenticator(req.Ticket.DecryptedEncPart.Key) != nil {
		return nil, errors.New("the ticket cannot be read")
	}
	const sealed = 2
	header := slices.Concat([]byte{5, 4, offer[2] | sealed, 0xff, 0, 0, 0, 0}, offer[8:16])
	data, err := crypto.GetEncryptedData(slices.Concat(offer[16:20], header), req.Authenticator.SubKey, keyusage.GSSAPI_ACCEPTOR_SEAL, 0)
	if err != nil {
		return nil, err
	}
	header[7] = byte(r.rotation)
	cut := len(data.Cipher) - r.rotation
	return slices.Concat(header, data.Cipher[cut:], data.Cipher[:cut]), nil
}
