// Package sched decides who computes next for clients. Go's scheduler has no priorities, so without it Raft, Kafka and
// live records would queue behind thousands of runnable goroutines whenever a crowd arrives. Those three need no permit.
// The costly steps of connecting, subscribing and reading do. There is a permit for each thread, but
// handshakes and long reads, whose steps can take milliseconds, together hold at most half of them.
//
//	cpu := scheduler.Permit(sched.ShortRead, user)
//	if err := cpu.Acquire(ctx); err != nil { … }
//	defer cpu.Release()
//
// # Who is next
//
//  1. Work names its [Class], and the class that has used the least time is next. So no kind of work starves, and a
//     class with little to do hardly waits. The time of long reads counts several times, so short work overtakes them.
//     A crowd has classes of its own, and none of it is admitted while many who are in still wait for their first ops.
//  2. Work names its [User]. Within a class, what a user has waiting beyond 16 goes to an overflow queue, which gets
//     every second turn. Otherwise the oldest is first, except among new connections: see queue.go.
//  3. A permit passes from holder to holder for a time slice, and then pauses until Go has polled the network. Go does
//     that when a thread has nothing to run, and else every 10 ms. So all other work goes first, even with one thread.
//  4. The next slice is nearly as long as that pause. So a node that is never idle still gives almost half of its time
//     to the waiters.
//
// # Holding a permit
//
// A goroutine holds a permit only while it computes, so that nobody can delay others by being slow. It releases the
// permit before it waits for anything, above all for another permit. A call that may or may not wait gets a context from
// [Permit.UntilWait], which releases the permit if it does. A long computation calls [Permit.Yield] often. If a holder
// takes too long nevertheless, as when a disk stalls, the scheduler takes the permit back, and the holder goes on without it.
//
// A new TLS handshake first passes [Hellos], which keeps the node from answering faster than its clients can finish.
//
// core.go, queue.go and hello_window.go make the decisions, and have no clock, lock or goroutine.
package sched
