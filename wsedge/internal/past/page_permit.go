package past

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/wsedge/rights"
)

// A pagePermit allows one page to be built, which bounds the memory of all pages. Pages that fetch from Kafka
// use a separate semaphore, so that a slow broker does not block the pages that can be read locally.
type pagePermit struct {
	svc     *Service
	who     rights.User
	fetches bool   // whether the page is known to need Kafka
	release func() // releases the permit; it must be called after a successful acquire
}

// errMustQueue tells the builder to discard what it has read, release its permit, and queue for a permit to
// fetch.
var errMustQueue = errors.New("too many pages are being fetched from Kafka")

func (p *pagePermit) acquire(ctx context.Context) (err error) {
	sem := p.svc.pages
	if p.fetches {
		sem = p.svc.fetchingPages
	}
	p.release, err = sem.Acquire(ctx, p.who, nil)
	return err
}

// beforeFetch swaps the permit for one that allows fetching from Kafka. It does not wait: if none is free, it
// returns errMustQueue.
func (p *pagePermit) beforeFetch() error {
	if p.fetches {
		return nil
	}
	p.fetches = true
	end, err := p.svc.fetchingPages.Acquire(noWait, p.who, nil)
	if err != nil {
		return errMustQueue
	}
	p.release()
	p.release = end
	return nil
}
