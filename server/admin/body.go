package admin

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"net/http"
)

// readStrict decodes a body of at most limit bytes. It refuses unknown and repeated members, and text after the value,
// because a request that is understood in part may do what its sender did not want.
func readStrict(w http.ResponseWriter, r *http.Request, limit int64, to any) error {
	return json.UnmarshalRead(http.MaxBytesReader(w, r.Body, limit), to,
		json.RejectUnknownMembers(true), json.MatchCaseInsensitiveNames(true), jsonv1.MatchCaseSensitiveDelimiter(true),
		json.WithUnmarshalers(exactNumbers))
}

// exactNumbers keeps the digits of a number in a field of type any, because a float64 would round a user's id.
var exactNumbers = json.UnmarshalFromFunc(func(dec *jsontext.Decoder, v *any) error {
	if dec.PeekKind() != jsontext.KindNumber {
		return errors.ErrUnsupported
	}
	digits, err := dec.ReadValue()
	*v = jsonv1.Number(digits)
	return err
})
