package httpapi

import (
	"fmt"
	"net/http"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// maxWarningHeaders is how many bytes of warnings a response has in its headers. By default nginx refuses a response
// whose headers exceed 4 KiB.
const maxWarningHeaders = 1200

// warnOfRead adds the warnings about the subject and the filter of a history or a state.
func (a *API) warnOfRead(r *http.Request, h *records, wants *filter.Filter) {
	op := protocol.Op{Subject: h.subject, Filter: wants, State: h.tag != "", Warnings: h.warnings}
	if r.ContentLength > 0 {
		op.Warnings.Add("The body of a GET is ignored: put the parameters into the URL, with curl -G or with params= in Python.")
	}
	// A subject with rows is right, so it needs no comparison with other subjects.
	a.Records.AddWarnings(&op, h.listed == 0 && a.Guard.MayReadTopic(h.by, h.subject.Topic))
	h.warnings = op.Warnings
}

// setWarnings puts warnings into the headers of a response whose body is an array, and so has no place for them.
func setWarnings(h http.Header, warnings protocol.Warnings) {
	room := maxWarningHeaders
	for _, sentence := range warnings.List() {
		text := escapeToASCII(sentence)
		if len(text) <= room {
			room -= len(text)
			h.Add("Tidewire-Warning", text)
		}
	}
}

// escapeToASCII writes other characters as JSON does, because clients disagree about the encoding of headers.
func escapeToASCII(text string) string {
	var out strings.Builder
	for _, unit := range utf16.Encode([]rune(text)) {
		if unit < utf8.RuneSelf {
			out.WriteByte(byte(unit))
		} else {
			fmt.Fprintf(&out, `\u%04x`, unit)
		}
	}
	return out.String()
}
