package backend

import (
	"math"
	"math/rand/v2"
	"time"
)

// users has the agents' names by their ids.
var users = map[string]string{"anna": "Anna", "ben": "Ben", "chloe": "Chloe"}

var teams = []string{"billing", "technical"}

const ticketsPerTeam = 48 // more than the app's page of 30

var customers = []string{
	"Alder & Finch", "Bluegate Labs", "Corvid Studio", "Dunmore Freight", "Elmstead Clinic", "Fjord Bikes", "Glasswing Books",
}

// problems has, for each team, titles with the customer's first comment.
var problems = map[string][][2]string{
	"billing": {
		{"Charged twice this month", "Our card shows two charges of 490 euros on the same day. Can you send one back?"},
		{"Invoice lacks our VAT number", "Our accountant cannot book the invoice without it. Could you issue it again?"},
		{"Refund has not arrived", "You confirmed the refund ten days ago, but our bank has not seen it."},
		{"Card declined at renewal", "The card works everywhere else. Will our account stay open meanwhile?"},
		{"Switch to yearly billing", "We would like to pay once a year. What happens to the current month?"},
		{"Paying for seats we removed", "We went from 40 seats to 25, and the invoice still has 40."},
		{"Discount was not applied", "The code was accepted at the checkout, but we paid the full price."},
		{"Reminder for a paid invoice", "We paid by transfer last week and still get reminders."},
		{"Prices in the wrong currency", "Our contract is in pounds, and the last invoice is in dollars."},
		{"Need last year's receipts", "We have an audit coming. Can we get all receipts in one file?"},
		{"Change the billing address", "We have moved. Where do I enter the new address?"},
		{"Order number on invoices", "Our purchasing rejects invoices that do not name the order."},
		{"Trial ended a week early", "We were promised 30 days, and were locked out after 23."},
	},
	"technical": {
		{"Login loops after the update", "After entering the password we land on the login page again."},
		{"Export stops at 10,000 rows", "The file ends in the middle of March, without any error."},
		{"Webhooks arrive late", "Since Monday they come up to twenty minutes after the event."},
		{"App crashes when scanning", "It closes as soon as the camera opens, on two of our phones."},
		{"Search misses new documents", "What we upload today can be found only tomorrow."},
		{"Reset mail never comes", "Three colleagues have tried, and it is not in their spam either."},
		{"Calendar is one hour off", "All appointments have moved since the clocks changed."},
		{"Uploads fail above 20 MB", "The bar reaches the end, and then it says that something went wrong."},
		{"Dashboard loads slowly", "It takes half a minute in the morning. It used to be instant."},
		{"API key stopped working", "We get 401 for every call, and have changed nothing."},
		{"Umlauts are broken in PDFs", "Müller is printed with a question mark on every delivery note."},
	},
}

// addSamples adds the same rows at each start, with times around today.
func addSamples(db *database) {
	for _, m := range []member{{"anna", "billing"}, {"anna", "technical"}, {"ben", "billing"}, {"chloe", "billing"}, {"chloe", "technical"}} {
		db.putMember(m)
	}
	random := rand.New(rand.NewPCG(1, 2))
	now := time.Now().UTC().Truncate(time.Minute)
	for i, number := range random.Perm(ticketsPerTeam * len(teams)) {
		team := teams[i%len(teams)]
		rank := i / len(teams)
		problem := problems[team][rank%len(problems[team])]
		t := ticket{
			ID:       1001 + number,
			Team:     team,
			Title:    problem[0],
			Customer: customers[i%len(customers)],
			Priority: 12 - int(math.Sqrt(2.8*float64(rank))), // few tickets are urgent, and many are not
		}
		if random.IntN(4) > 0 {
			t.Due = now.AddDate(0, 0, random.IntN(3+rank))
		}
		opened := now.Add(-time.Duration(60+random.IntN(600)) * time.Minute)
		db.insertComment(comment{Ticket: t.ID, Author: t.Customer, Text: problem[1], Created: opened})
		if rank%3 == 2 {
			t.Assignee = "chloe"
			db.insertComment(comment{Ticket: t.ID, Author: "chloe", Text: "Thank you, I am looking into it.", Created: opened.Add(25 * time.Minute)})
		}
		db.putTicket(t)
	}
}
