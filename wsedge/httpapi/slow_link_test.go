package httpapi

import (
	"net/http"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// A slowLink takes 64 KiB at once, as a socket's buffer does, and then 600 bytes a second.
type slowLink struct {
	http.ResponseWriter
	deadline time.Time
	written  int
	writes   int
}

func (l *slowLink) SetWriteDeadline(t time.Time) error {
	l.deadline = t
	return nil
}

func (l *slowLink) Write(p []byte) (int, error) {
	l.written, l.writes = l.written+len(p), l.writes+1
	time.Sleep(time.Duration(min(len(p), max(0, l.written-64<<10))) * time.Second / 600)
	if time.Now().After(l.deadline) {
		return 0, os.ErrDeadlineExceeded
	}
	return len(p), nil
}

func TestLongAnswerSurvivesFiveKilobitsASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		link := &slowLink{}
		w := newDeadlineWriter(link, func() bool { return false })
		for i := range 4 {
			if _, err := w.Write(make([]byte, historyBuffer)); err != nil {
				t.Fatalf("after %d bytes: %v", link.written, err)
			}
			if i == 0 && link.writes != 1 {
				t.Errorf("a short answer takes %d writes", link.writes)
			}
		}
	})
}
