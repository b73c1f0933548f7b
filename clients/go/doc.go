// Package tidewire is the Go client of Tidewire. It subscribes to subjects and publishes to them
// over one WebSocket connection to any node of a cluster. If that node stops, it connects to
// another.
//
//	nodes := []string{"127.0.0.1:8080", "127.0.0.1:8180"}
//	client, err := tidewire.New(tidewire.Config{Nodes: nodes})
//	if err != nil { … }
//	defer client.Close()
//	sub, err := client.Subscribe(ctx, "/orders/*", tidewire.SubOptions{State: true})
//	if err != nil { … }
//	for {
//		item, err := sub.Next(ctx)
//		if err != nil { … }
//		switch item := item.(type) {
//		case *tidewire.Record: // the next record, each partition in order, none twice
//		case *tidewire.Gap:    // records are lost: which and why
//		case *tidewire.Live:   // all older records were delivered: the next ones are new
//		case *tidewire.Resumed: // continued after an interruption, perhaps on another node
//		}
//	}
//
// # The current state
//
// With [SubOptions.State] a subscription starts with what is true now, however old it is: the
// newest record of each key. Then it delivers each change. So a map is right from the first Live
// on, also after interruptions:
//
//	case *tidewire.Record:
//		if item.Null { delete(orders, item.Subject) } else { orders[item.Subject] = item }
//
// A state that is over ten seconds behind Kafka is stale, whether the network, the node or Kafka is
// the cause. It still gets changes, and becomes live by itself. Next does not report that:
//
//	for range sub.FreshnessChanged() {
//		f := sub.Freshness()
//		showStatus(f.IsLive, f.AsOf)
//	}
//
// # Start from a time
//
// With [SubOptions.Since] or [SubOptions.SinceAgo] a subscription starts in the past, and continues live:
//
//	chart, err := client.Subscribe(ctx, "/prices/EURUSD", tidewire.SubOptions{SinceAgo: time.Hour})
//
// # The last records of a key, and scrolling back
//
// With [SubOptions.Last] a subscription to one key starts with its newest records, even if they have left the cluster's
// memory. [Subscription.Earlier] returns those before them, a page at a time:
//
//	room, err := client.Subscribe(ctx, "/chat/7", tidewire.SubOptions{Last: 50})
//	page, err := room.Earlier(ctx, 50) // page.Records, page.HasMore
//
// [Subscription.HasEarlier] says whether there may be more, and [Subscription.LastLimited] why a search had to stop.
//
// # Filters
//
// With [SubOptions.Filter] only records that match come, such as open orders:
//
//	opts := tidewire.SubOptions{State: true, Filter: "state=open"}
//	open, err := client.Subscribe(ctx, "/orders/*", opts)
//
// An order that is paid now comes as a record with Null and Left, so the map above stays right.
//
// # Pages
//
// With [SubOptions.Limit] a state starts with one page, such as the last 30 messages of a chat. Keys
// sort by their bytes, so the nodes need a sorted mapping for that, as in
// chat+state=messages:${room}/${id[desc]}/${key}.
//
//	opts := tidewire.SubOptions{State: true, Limit: 30}
//	chat, err := client.Subscribe(ctx, "/chat/7/*", opts)
//	if chat.HasMore() { err = chat.More(ctx) }
//	show(chat.Records())
//
// A row of a sorted mapping gets another subject when it moves. [Subscription.Records] always has it
// once; Next delivers a null and a record.
//
// Next delivers the records of each page, and every change of the pages that are loaded.
//
// # Requests
//
// [Client.Request] publishes a message and waits for your backend's reply (see docs/requests.md):
//
//	client, err := tidewire.New(tidewire.Config{Nodes: nodes, Token: token, Replies: tidewire.Subject("replies", user)})
//	reply, err := client.Request(ctx, "/commands/7", tidewire.Message{Value: tidewire.JSON(command)})
//
// # Presence
//
// [Client.Hold] keeps a key for as long as the client is connected. Others read such keys with State:
//
//	here, err := client.Hold("/presence/1/anna", tidewire.Text("ticket 7"))
//	defer here.Close()
//
// # Guarantees
//
// A subscription has a [Vector]: everything up to it is in the application's queue. After an
// interruption the client subscribes again from its vector, so that no record is missed or
// repeated. If the cluster cannot do that, a [Gap] says so at its place in the stream. The
// application can also store the state itself ([Subscription.Vector], or the positions of the
// records that it has processed) and pass it to a later subscription as [SubOptions.Resume].
//
// A publish has a message id. It is repeated with the same id until the cluster acknowledges or
// refuses it, so it is written once however often it was sent. [Client.Publish] waits for the
// answer. [Client.PublishAsync] does not, and keeps the order of publishes to the same subject,
// also before a later Publish or Request. Readers see that order if the subject has a key.
// A repeat says when it was tried before, so that also holds hours later. If the cluster cannot
// find out whether an attempt was written, the publish fails with [ErrUncertain].
//
// [Client.Close] waits up to a second for answers. It then ends the publishes that have none, and returns
// [ErrUnanswered] if any came from PublishAsync. To wait longer, or to learn of a refusal, call [Pending.Wait].
//
// When [Client.Subscribe] has returned, the subscription gets the records of all later publishes.
//
// With a [VectorStore] a subscription stores its vector, and a later process continues from it:
//
//	sub, err := client.Subscribe(ctx, "/prices/*", tidewire.SubOptions{Store: store})
//	for item, err := range sub.All(ctx) { … }
//
// # Subscriptions to the same records
//
// Subscribe as often as you like. Several subscriptions to one subject, or to /orders/* and
// /orders/42, share one on the server. Each has its own options and its own vector.
//
// A record does not say for which subscription it is. So if subscriptions to one topic differ in
// State, Filter or Left, or in whether they start from a time, the client opens a connection for each
// difference, and closes it when its last subscription ends. For very many different filters, make subjects from the records instead
// (see docs/topics.md). Subscriptions with a Limit share a connection, and their pages, only if
// subject, Limit and Order are equal too. A subscription does not share the connection of a wider one
// with a longer Conflate, which so stays conflated on the wire. Nor does one with Last share that of a pattern over it.
//
// # Slow applications
//
// Each subscription has a queue of limited size. If it is full, the client ends the subscription on
// the server, and resumes it from its vector once half of the queue was read. So a slow
// subscription delays neither the others nor publishes, and needs no more memory than its queue.
// Only subscriptions that share its records wait while it gets the records that it has missed. If
// that matters, use a separate Client for it.
package tidewire
