package login

import (
	"context"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/jcmturner/gokrb5/v8/asn1tools"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/chksumtype"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
	"github.com/segmentio/kafka-go/sasl"
)

// gssapiSession is one authentication with a Kerberos ticket (RFC 4752, section 3.1):
//
//  1. We send the ticket, and a new key that only the ticket's service can decrypt.
//  2. The broker offers security layers, signed with that key. This proves who the broker is.
//  3. We choose no layer, as Kafka's own clients do: only TLS protects the connection.
type gssapiSession struct {
	Attempt
	key      types.EncryptionKey
	sequence uint64
	answered bool
}

// noSecurityLayer is a bit in the broker's offer and in our choice.
const noSecurityLayer = 1

// startGSSAPI returns a session and its first token (RFC 4121, section 4.1).
func startGSSAPI(t ticket, attempt Attempt) (_ sasl.StateMachine, first []byte, err error) {
	defer recoverAsError(&err)
	auth, err := types.NewAuthenticator(t.client.credentials.Domain(), t.client.credentials.CName())
	if err != nil {
		return nil, nil, err
	}
	if err := auth.GenerateSeqNumberAndSubKey(t.key.KeyType, len(t.key.KeyValue)); err != nil {
		return nil, nil, err
	}
	// The checksum has the length of the channel bindings, zeros in their place, and the flags.
	const bindings = 16
	checksum := append(binary.LittleEndian.AppendUint32(nil, bindings), make([]byte, bindings)...)
	auth.Cksum = types.Checksum{CksumType: chksumtype.GSSAPI, Checksum: binary.LittleEndian.AppendUint32(checksum, gssapi.ContextFlagInteg)}
	req, err := messages.NewAPReq(t.ticket, t.key, auth)
	if err != nil {
		return nil, nil, err
	}
	request, err := req.Marshal()
	if err != nil {
		return nil, nil, err
	}
	mechanism, err := asn1.Marshal(asn1.ObjectIdentifier(gssapi.OIDKRB5.OID()))
	if err != nil {
		return nil, nil, err
	}
	apRequestID := []byte{1, 0}
	first = asn1tools.AddASNAppTag(slices.Concat(mechanism, apRequestID, request), 0)
	return &gssapiSession{Attempt: attempt, key: auth.SubKey, sequence: uint64(auth.SeqNumber)}, first, nil
}

// Next implements sasl.StateMachine.
func (s *gssapiSession) Next(_ context.Context, challenge []byte) (done bool, response []byte, err error) {
	if s.answered {
		return true, nil, nil
	}
	var offer gssapi.WrapToken
	if err := offer.Unmarshal(challenge, true); err != nil {
		return false, nil, fmt.Errorf("the broker's answer is no Kerberos token: %w", err)
	}
	if ok, _ := offer.Verify(s.key, keyusage.GSSAPI_ACCEPTOR_SEAL); !ok {
		return false, nil, errors.New("the broker has not proved that it has its principal's key")
	}
	if len(offer.Payload) != 4 || offer.Payload[0]&noSecurityLayer == 0 {
		return false, nil, errors.New("the broker requires a SASL security layer, which Kafka's protocol does not have")
	}
	choice := gssapi.WrapToken{EC: offer.EC, SndSeqNum: s.sequence, Payload: []byte{noSecurityLayer, 0, 0, 0}}
	if err := choice.SetCheckSum(s.key, keyusage.GSSAPI_INITIATOR_SEAL); err != nil {
		return false, nil, err
	}
	s.answered = true
	response, err = choice.Marshal()
	return false, response, err
}
