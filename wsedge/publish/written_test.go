package publish

import (
	"fmt"
	"testing"
	"time"
)

func TestTheLastWrittenIDsAreBounded(t *testing.T) {
	var w lastWritten
	const subjects = 10 * generationSubjects
	for i := range uint64(subjects) {
		w.set(fmt.Sprint("/t/", i), 1+i, 0)
		if oldest := i - min(i, generationSubjects); w.get(fmt.Sprint("/t/", oldest)) != 1+oldest {
			t.Fatalf("subject %d is forgotten at subject %d", oldest, i)
		}
	}
	if n := len(w.current) + len(w.previous); n > 2*generationSubjects || w.get("/t/0") != 0 {
		t.Errorf("%d subjects are kept", n)
	}
	for i := range 3 {
		w.set("/t/0", uint64(7+i), int64(time.Duration(i+1)*(generationTime+1)))
	}
	if n := len(w.current) + len(w.previous); n > 2 || w.get("/t/0") != 9 {
		t.Errorf("a quiet session keeps %d subjects, and the id %d", n, w.get("/t/0"))
	}
}
