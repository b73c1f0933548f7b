package filter

import (
	"regexp"
	"strings"
	"testing"
)

// order is the record of most examples.
const order = `{"op":"msg","subject":"/orders/eu/42","pos":[0,1,7],"prev":[0,1,3],"ts":1764115200000,"data":` +
	`{"state":"open","total":100.50,"paid":false,"note":null,"tags":["a"],"who":{"city":"Aachen","zip":"05207"},"key":"k","ref":"a, b|c","url":"x=1","big":9007199254740993},` +
	`"headers":{"region":"eu","empty":null,"raw":{"b64":"/w=="},"a.b":"dotted"}}`

func TestFilters(t *testing.T) {
	for _, c := range []struct {
		filter string
		fits   bool
	}{
		{"state=open", true},
		{"state=paid", false},
		{"state=open|paid", true},
		{"state!=sent|paid", true},
		{"state!=open|paid", false},
		{"state^=op", true},
		{"state^=pen", false},
		{"state=open,total>100", true},
		{"state=open,total>101", false},

		// A number equals every way to write it.
		{"total=100.5", true},
		{"total=1005e-1", true},
		{"total>=100.5", true},
		{"total<=100.500", true},
		{"total>100.5", false},
		{"total<1e999999999", true},
		{"total>-1e999999999", true},
		{"big=9007199254740993", true},
		{"big=9007199254740992", false},
		{"big>9007199254740992", true},
		// A text equals only itself, but may be compared as a number.
		{"who.zip=5207", false},
		{"who.zip>5206", true},
		{"state>0", false},
		{"state<0", false},

		// What has no text: null, objects, arrays, and what is missing.
		{"total", true},
		{"paid", true},
		{"paid=false", true},
		{"note", false},
		{"!note", true},
		{"who", false},
		{"tags", false},
		{"missing", false},
		{"missing!=1", true},
		{"missing=\"\"", false},
		{"state.city", false},

		// Names.
		{"who.city=Aachen", true},
		{"value.who.city=Aachen", true},
		{"key=eu/42", true},
		{"value.key=k", true},
		{"subject^=/orders/", true},
		{"header.region=eu", true},
		{"header.region!=eu", false},
		{"header.empty=\"\"", true},
		{"header.raw=\"/w==\"", true},
		{"header.a.b=dotted", true},
		{"value.header.region", false},

		// As people type it.
		{" state = open , total > 100 , ", true},
		{"state == open && total>100", true},
		{"state=paid||open", true},
		{"ref=\"a, b|c\"", true},
		{"ref=“a, b|c”", true},
		{"ref='a, b|c'", true},
		{"url=\"x=1\"", true},
		{"total≥100", true},
		{"!state=open", false},
	} {
		f, err := Parse(c.filter)
		if err != nil {
			t.Errorf("%s: %v", c.filter, err)
			continue
		}
		if fits := f.Test([]byte(order)); fits != c.fits {
			t.Errorf("%s: fits %v, want %v", c.filter, fits, c.fits)
		}
		again, err := Parse(f.String())
		if err != nil || again.String() != f.String() {
			t.Errorf("%s: its text %s is read as %v, %v", c.filter, f, again, err)
		}
	}
}

// The advice of an error keeps the direction of the condition, and is itself a valid filter.
func TestAdviceMeansWhatTheFilterMeant(t *testing.T) {
	for _, c := range []struct{ filter, before, advice string }{
		{`parent=null`, "Records without this field match ", `!parent`},
		{`parent!=null`, "Records that have this field match ", `parent`},
		{`parent <> null`, "Records that have this field match ", `parent`},
		{`!parent=null`, "Records that have this field match ", `parent`},
		{`parent!=7|null`, "Records that have this field match ", `parent`},
		{`parent=`, "Records without this field match ", `!parent`},
		{`parent!=`, "Records that have this field match ", `parent`},
		{`"due at"=null`, "Records without this field match ", `!"due at"`},
		{`"due at"=null`, "in quotes: ", `"due at"="null"`},
		{`!parent=null`, "in quotes: ", `!parent="null"`},
		{`!state=op*`, "in quotes: ", `!state="op*"`},
		{`name^=null`, "in quotes: ", `name^="null"`},
		{`name^=An*`, "without the *, as in ", `name^=An`},
		{`"due at"^=`, "write ", `"due at"`},
	} {
		_, err := Parse(c.filter)
		want := regexp.MustCompile(regexp.QuoteMeta(c.before+c.advice) + `($|[ :.])`)
		if err == nil || !want.MatchString(err.Error()) {
			t.Errorf("%s: %v: want the advice %s", c.filter, err, c.advice)
		}
		if _, err := Parse(c.advice); err != nil {
			t.Errorf("%s: the advice %s is refused: %v", c.filter, c.advice, err)
		}
	}
	// These filters would be refused again, or mean the opposite, if their author followed the usual advice.
	for filter, wrong := range map[string]string{
		"total>null":      "quotes",
		"total>":          "for the empty text",
		"total>5 and a=1": "quotes",
		"name^=":          "for the empty text",
		"name^=null":      "!name",
		"state!=op*":      `use \^=`,
		"!name^=An":       "opposite comparison",
	} {
		if _, err := Parse(filter); err == nil || regexp.MustCompile(wrong).MatchString(err.Error()) {
			t.Errorf("%s: %v: want an error without %s", filter, err, wrong)
		}
	}
}

// Where a filter may mean several things, the error says how to write each.
func TestErrorsSayWhatIsRight(t *testing.T) {
	for filter, want := range map[string]string{
		"":                                  "state=open",
		" , ":                               "state=open",
		"state:open":                        "name=value",
		"state is open":                     "name=value",
		"total>1,000":                       `"000" is not a condition`,
		"state=":                            `write "" for the empty text. Records without this field match !state`,
		"state=open|":                       `write "" for the empty text`,
		"state=null":                        "!state",
		"state=open and total>5":            `state="open and total>5"`,
		"state=open&total>5":                "a comma between conditions",
		"state=open|state=paid":             "state=open|paid",
		"state=op*":                         "^=",
		"state~open":                        "one of = != >",
		"size=5\"":                          `size="5\""`,
		"size=\"5":                          "has no end",
		"size=“5":                           "has no end",
		"size=\"5\"x":                       "a comma or |",
		"size=\"\\x\"":                      "JSON string",
		"total>many":                        "a number such as",
		"total>5|6":                         "only after = and !=",
		"total>1e99999999999999999999":      "a number such as",
		"name^=\"\"":                        "write name alone",
		"!total>5":                          "the opposite comparison",
		"headers.region=eu":                 "header.region",
		"header=eu":                         "header.NAME",
		"value=eu":                          "value.value",
		"who..city=x":                       "who.city",
		"subject=Invoice":                   "value.subject",
		"subject":                           "value.subject",
		"a.b.c.d.e.f.g.h.i=1":               "8 levels",
		"a=\xff":                            "UTF-8",
		"a=" + strings.Repeat("x", maxText): "4096 bytes",
		strings.Repeat("a=1,", MaxNodes+1):  "64 conditions",
		"a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p,q": "16 different fields",
	} {
		if f, err := Parse(filter); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80q: %v, %v: want an error with %s", filter, f, err, want)
		}
	}
}
