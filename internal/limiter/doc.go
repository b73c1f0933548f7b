// Package limiter has the mechanisms with which a node limits its work. The limits themselves belong to the
// packages that use them.
//
//	Rate, Rates        limit how often something happens, with a burst
//	FairSemaphore      limits concurrency; callers wait, and one user gets at most half of the permits
//	Slots              limits concurrency; callers are refused instead of waiting
//	Quota              limits an amount for a whole node, and each user's part of it; callers are refused
//	LogThrottle        limits how often a message is logged, or a warning is looked for
package limiter
