package faults

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// leftoverPrefix starts the name of everything that a run creates outside its folder: namespaces,
// links and mounts. The process id follows. So runs do not disturb each other, and a run can find
// and delete what a killed one has left behind.
const leftoverPrefix = "twf-"

func ownName(what string) string { return fmt.Sprintf("%s%d-%s", leftoverPrefix, os.Getpid(), what) }

// abandoned reports whether a name belongs to a run that has ended.
func abandoned(name string) bool {
	rest, ours := strings.CutPrefix(name, leftoverPrefix)
	pid, err := strconv.Atoi(strings.SplitN(rest, "-", 2)[0])
	return ours && err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}
