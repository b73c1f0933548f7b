package delivery

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/wsedge/rights"
)

// A pageTurn lets one page be made. Pages that fetch from Kafka have turns of their own, so that the
// others do not wait for a slow broker. They cannot do without a turn, which bounds their memory.
type pageTurn struct {
	lists   *listQueue
	who     rights.User
	fetches bool   // the page is known to need Kafka
	end     func() // must follow a take that returned nil
}

// errMustQueue means that a page must drop what it has read, end its turn and take another.
var errMustQueue = errors.New("too many pages are being fetched from Kafka")

func (t *pageTurn) take(ctx context.Context) (err error) {
	of := t.lists.pages
	if t.fetches {
		of = t.lists.fetchingPages
	}
	t.end, err = of.Take(ctx, t.who, nil)
	return err
}

// beforeFetch changes to a turn for a page that fetches. If none is free, it returns errMustQueue.
func (t *pageTurn) beforeFetch(ctx context.Context) error {
	if t.fetches {
		return nil
	}
	t.fetches = true
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	end, err := t.lists.fetchingPages.Take(ctx, t.who, giveUp)
	if err != nil {
		return errMustQueue
	}
	t.end()
	t.end = end
	return nil
}
