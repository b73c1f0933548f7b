package wsedge

import (
	"context"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/publish"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// publishQueue returns the session's queue of publishes. Only the reader may make the first call.
func (s *session) publishQueue() *publish.Queue {
	if s.pubs == nil {
		s.Lock()
		s.pubs = s.srv.publisher.NewQueue(s.publishOne, s.Send)
		if s.Ending() {
			s.pubs.Close()
		}
		s.Unlock()
	}
	return s.pubs
}

// mayPublishNow checks a publish's content and the rates of its session and its user.
func (s *session) mayPublishNow(op *rights.Request) *protocol.Error {
	s.lastPublish.Store(mono.Milliseconds())
	oe := s.srv.publisher.CheckHeaders(&op.Op)
	if oe == nil {
		oe = s.checkEdit(&op.Op)
	}
	if oe == nil {
		oe = s.checkPublishRates(op)
	}
	return oe
}

// checkPublishRates counts a publish or a hold in the rates of its session and its user.
func (s *session) checkPublishRates(op *rights.Request) *protocol.Error {
	if oe := s.publishQueue().CheckRate(); oe != nil {
		return oe
	}
	return s.srv.publisher.CheckRate(op, s.addr)
}

// checkEdit refuses to write a client's copy of a record over the whole record. Only lists of fields
// need this: mappings, and formats that cannot be encoded again, take no publishes at all.
func (s *session) checkEdit(op *protocol.Op) *protocol.Error {
	topic := op.Subject.Topic
	if !op.Edit || !s.srv.cfg.Encoder.Projects(topic) {
		return nil
	}
	s.srv.publisher.Count(protocol.CodeBadRequest)
	return protocol.BadRequest("this edit would erase the fields and headers of " + topic + " that TIDEWIRE_FIELDS hides: publish the change to another topic, and let your backend apply it")
}

// publishOne publishes a record when its turn has come, and returns the answer.
func (s *session) publishOne(op *rights.Request) protocol.Message {
	for _, subscribed := range op.After {
		<-subscribed
	}
	ctx, cancel := context.WithTimeout(s.srv.crew.Context, publish.Timeout)
	defer cancel()
	oe := s.pubs.CheckFollows(op)
	if oe == nil {
		oe = s.recheckPublish(ctx, op)
		if oe != nil {
			s.srv.publisher.Count(publish.Refused)
		}
	}
	if oe != nil {
		s.auditOp(audit.Publish, op, oe)
	} else {
		var result protocol.Acked
		if result.Result, oe = s.srv.publisher.Publish(ctx, op); s.srv.cfg.Audit != nil {
			publish.Audit(s.srv.cfg.Audit, s.event(audit.Publish, op), op, result.Result, oe)
		}
		if oe == nil {
			result.ID, result.Warnings = op.ID, op.Warnings
			return result
		}
	}
	s.srv.metrics.countError(oe.Code)
	oe.ID = op.ID
	return oe
}
