package centrifuge

import "hash/maphash"

// An app may give its SDK a function, getState, that loads the state of a channel with its
// position. If the server cannot continue from that position without a gap, it answers with the
// code for CodeUnrecoverable. Then the SDK calls the function again, and the app does not notice.
// If its positions are always wrong, for example because they are times, that would never end. So
// after maxTries in a row the answer is an error that ends the subscription, and the app gets it.

// maxTries is reached after about half a minute. A backend may cache its state for that long.
const maxTries = 6

// maxTried is how many channels are remembered. If there are more, all are dropped.
const maxTried = 1 << 10

// tries counts how often in a row the position of each channel was refused.
type tries struct{ refused map[uint64]int }

var channelSeed = maphash.MakeSeed()

// reset forgets the refusals of a channel.
func (t *tries) reset(channel string) { delete(t.refused, maphash.String(channelSeed, channel)) }

// tooMany counts a refusal, and reports whether there were too many. Then the count starts again.
func (t *tries) tooMany(channel string) bool {
	if t.refused == nil || len(t.refused) >= maxTried {
		t.refused = make(map[uint64]int)
	}
	hash := maphash.String(channelSeed, channel)
	t.refused[hash]++
	if t.refused[hash] <= maxTries {
		return false
	}
	t.reset(channel)
	return true
}
