// Package fetchqueue decides which fetch of older records goes to Kafka next. Each broker has one queue. A fetch starts
// when its broker has a free place, and a client's fetch also needs one of the node's permits and the node's rate. It
// gets all of them at once, so a fetch that waits for one broker holds nothing that the readers of another need.
//
//	ticket := scheduler.NewTicket()
//	ticket.Add(request, isLong)
//	if err := ticket.Start(ctx, fetchqueue.Fetch{Broker: addr}); err != nil { … }
//	defer ticket.End()               // End releases the permit, which limits the memory of the records.
//	ticket.Answered(fetchqueue.Good) // Answered releases the broker's place.
//	ticket.Read(bytes)
//
// # Who is next
//
//  1. Each fetch has a [class]. The classes that wait get equal shares of the bytes, so neither a crowd nor long
//     replays starve the others. A class of bulk reads takes at most half of a broker's places, so others seldom wait.
//     Small fetches need not wait for the rate behind a scan's, until they have read as many bytes.
//  2. Within a class the oldest [Request] goes first. A reader that has begun therefore finishes before newer ones
//     start. In the order of single fetches, each reader of a crowd would get some of its records, and none all.
//  3. A request that has had [ShortFetches] is long. Long requests take turns fetch by fetch.
//  4. While other users wait, one user gets at most every second turn, and goes to the end of the queue after each
//     [userBurst] of requests. At each broker, a user holds at most half of the permits.
//
// A search that has no fetch after [QueueTimeout] is refused, before it has cost Kafka much: see [Request.Await], and
// [burst] for the exception. While such an overload lasts, most searches are refused at once: see [Request.Admit]. The
// queues have no other limit, because each waiting fetch belongs to a replay or an op, which the edge limits.
//
// # The width
//
// A broker's width is its number of places. It grows while fetches wait and answers are good, and halves at each sign
// of overload, as TCP's congestion window does. See width.go.
//
// core.go, flow.go, burst.go and width.go make the decisions, and have no clock, lock or goroutine.
package fetchqueue
