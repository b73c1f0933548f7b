package filter

import (
	"strings"
	"testing"
)

// warningsOf returns the warnings for a filter, given the values of a sample.
func warningsOf(t *testing.T, text string, records []string) string {
	t.Helper()
	f, err := Parse(text)
	if err != nil {
		t.Fatal(text, err)
	}
	var payloads [][]byte
	for _, record := range records {
		payloads = append(payloads, payloadWith(record))
	}
	return strings.Join(f.Warnings(payloads), " ")
}

func TestCorrectFiltersGetNoWarning(t *testing.T) {
	for text, records := range map[string][]string{
		`assignee.id=7`:                      {`{"id":1,"assignee":null}`},
		`assignee.id=8`:                      {`{"id":1}`},
		`assignee.id=9`:                      {`{"id":1,"assignee":{},"author":{"id":9}}`},
		`assignee.team.id=7`:                 {`{"id":1,"assignee":{"id":2,"team":null}}`},
		`assignee=7`:                         {`{"id":1}`, `{"id":2,"assignee":null}`},
		`items[*].sku=a`:                     {`{"sku":"a","items":[]}`, `{"items":null}`},
		`items[*].coupon=a`:                  {`{"items":[{"sku":"a"}]}`},
		`amount>100`:                         {`{"type":"click","page":1}`},
		`amount>200`:                         {`{}`},
		`amount>300`:                         {`{"cart":{"amount":1}}`, `{"type":"click"}`},
		`type=refund,amount>100`:             {`{"type":"click","cart":{"amount":1}}`},
		`id=7`:                               {`{"author":{"id":1},"team":{"id":2}}`},
		`!deleted`:                           {`{"author":{"deleted":false}}`},
		`line2=x,rate>1,pos_y=1,address2=x`:  {`{"line1":"x","date":1,"pos_x":1,"address":"x"}`},
		`state=open,assignee`:                {`{"state":"open"}`},
		`state="open",assignee`:              nil,
		`STATE=OPEN,ASSIGNEE`:                nil,
		`data.type=A,payload.id=1`:           nil,
		`data.id=7`:                          {`{"id":1,"data":null}`},
		`data.id=8`:                          {`{"id":1,"data":{"name":"x"}}`},
		`team=R&D,title=Trick or Treat`:      {`{"team":"Sales","title":"Heat"}`},
		`color=Black and White,vat=7%`:       {`{"color":"Black","vat":"17%"}`},
		`priority=None,path=/docs/,tag=(no)`: {`{"priority":"High","path":"/","tag":"x"}`},
		`status=True`:                        {`{"id":1}`, `{"id":2,"status":null}`},
		`answer=True`:                        {`{"answer":"False"}`},
		`code=aB3x,currency=GBp`:             {`{"code":"Ab3X","currency":"GBP"}`},
		`header.trace=1,key.id=1`:            {`{"id":1}`},
	} {
		if got := warningsOf(t, text, records); got != "" {
			t.Errorf("%s with %s: %s", text, records, got)
		}
	}
}

func TestSlipsInFiltersGetAWarning(t *testing.T) {
	tickets := []string{
		`{"state":"open","paid":true,"assignee":null,"due_at":null,"who":{"city":"Ulm"},"tags":[],"items":[]}`,
		`{"state":"paid","paid":false,"assignee":{"id":7,"name":"anna"},"amount":5,"who":{"city":"Ulm"},"items":[{"price":1}]}`,
	}
	for text, want := range map[string]string{
		`stat=open`:          "write state if",
		`staet=open`:         "write state if",
		`stste=open`:         "write state if",
		`State=open`:         "write state if",
		`state=new,amuont>1`: "write amount if",
		`dueAt>1`:            "write due_at if",
		`asignee.id=7`:       "write assignee.id if",
		`assignee.nmae=anna`: "write assignee.name if",
		`assignee_id=7`:      "write assignee.id if",
		`assignee=7`:         "write assignee.id if",
		`!assignee`:          "write assignee.id if",
		`city=Ulm`:           "write who.city if",
		`header.state=open`:  "write value.state if",
		`tags=a`:             "write tags[*] for",
		`tag=a`:              "write tags[*] if",
		`items.price>1`:      "write items[*].price for",
		`items[*].prcie>1`:   "write items[*].price if",
		`state=Open`:         `has "open"`,
		`state=OPEN`:         `has "open"`,
		`state=new,open`:     "write state=new|open",
		`currency=EUR,USD`:   "write currency=EUR|USD",
		`data.state=open`:    "write state,",
		`$.other=1`:          "write other,",
		`state=open or new`:  "literal text",
		`state=%ew%`:         "literal text",
		`state=open;new`:     "literal text",
		`state=/^n/`:         "literal text",
		`state=op%`:          "literal text",
		`state=(new|old)`:    "literal text",
		`state=[open]`:       "literal text",
		`state=${state}`:     "literal text",
		`state=undefined`:    "literal text",
		`paid=True`:          "literal text",
		`due_at=None`:        "literal text",
	} {
		if got := warningsOf(t, text, tickets); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
