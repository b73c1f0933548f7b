package login

import (
	"bytes"
	"context"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/jcmturner/gokrb5/v8/asn1tools"
	"github.com/jcmturner/gokrb5/v8/crypto"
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
//  2. The broker offers security layers, signed or encrypted with that key. This proves who the broker is.
//  3. We choose no layer, as Kafka's own clients do: only TLS protects the connection.
type gssapiSession struct {
	Attempt
	key      types.EncryptionKey
	sequence uint64
	prompted bool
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
	defer recoverAsError(&err)
	if len(challenge) == 0 && !s.prompted { // Redpanda acknowledges the ticket before it makes its offer.
		s.prompted = true
		return false, []byte{}, nil
	}
	keyType, err := crypto.GetEtype(s.key.KeyType)
	if err != nil {
		return false, nil, err
	}
	offer, err := s.unwrap(challenge)
	if err != nil {
		return false, nil, err
	}
	if len(offer) != 4 || offer[0]&noSecurityLayer == 0 {
		return false, nil, errors.New("the broker requires a SASL security layer, which Kafka's protocol does not have")
	}
	choice := gssapi.WrapToken{EC: uint16(keyType.GetHMACBitLength() / 8), SndSeqNum: s.sequence, Payload: []byte{noSecurityLayer, 0, 0, 0}}
	if err := choice.SetCheckSum(s.key, keyusage.GSSAPI_INITIATOR_SEAL); err != nil {
		return false, nil, err
	}
	s.answered = true
	response, err = choice.Marshal()
	return false, response, err
}

var errBrokerUnproved = errors.New("the broker has not proved that it has its principal's key")

// unwrap returns the content of a token from the broker (RFC 4121, section 4.2.4). The library neither
// decrypts a token nor undoes its rotation.
func (s *gssapiSession) unwrap(b []byte) ([]byte, error) {
	const sealed, rotationAt = 2, 6
	if len(b) <= gssapi.HdrLen {
		return nil, errors.New("the broker's answer is too short for a Kerberos token")
	}
	header, body := slices.Clone(b[:gssapi.HdrLen]), b[gssapi.HdrLen:]
	rotation := int(binary.BigEndian.Uint16(header[rotationAt:])) % len(body)
	binary.BigEndian.PutUint16(header[rotationAt:], 0)
	body = slices.Concat(body[rotation:], body[:rotation])
	var token gssapi.WrapToken
	err := token.Unmarshal(slices.Concat(header, body), true)
	if err != nil {
		return nil, fmt.Errorf("the broker's answer is no Kerberos token: %w", err)
	}
	if token.Flags&sealed == 0 {
		ok, _ := token.Verify(s.key, keyusage.GSSAPI_ACCEPTOR_SEAL)
		if !ok {
			return nil, errBrokerUnproved
		}
		return token.Payload, nil
	}
	// The content is followed by EC bytes of filler, and by a copy of the header.
	plain, err := crypto.DecryptMessage(body, s.key, keyusage.GSSAPI_ACCEPTOR_SEAL)
	size := len(plain) - int(token.EC) - len(header)
	if err != nil || size < 0 || !bytes.HasSuffix(plain, header) {
		return nil, errBrokerUnproved
	}
	return plain[:size], nil
}
