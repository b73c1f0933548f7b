package main

import (
	"strings"
	"testing"
)

func TestNoArgumentIsSilentlyMisread(t *testing.T) {
	cl, vars := cluster(t, 1)
	vars["TIDECTL_ADMIN"], vars["TIDECTL_KAFKA"] = cl.Addrs()[0], cl.Addrs()[0] // so that no default is used
	for _, tc := range []struct {
		line string
		code int
		want string // Without it, there must be no warning.
	}{
		{"revoke -subject anna --subject=ben", exitUsage, "once for each"},
		{"failover -to id -brokers -dry-run", exitUsage, "-brokers needs a value before -dry-run"},
		{"pub /t/k -mid -text 1", exitUsage, "-mid needs a value"},
		{"pub /t/k -null false", exitUsage, "write -null=false"},
		{"pub /t/k -mid a -mid b 1", exitOK, "only the last -mid"},
		{"pub /t/k -mid= 1", exitOK, "-mid is empty"},
		{"pub /t/k -header a=1 -header a=2 1", exitOK, `only the last header "a"`},
		{"pub /t/k -", exitOK, "nothing was published"},
		{"pub /t/k null", exitOK, "--null"},
		{"pub /t/k {a:1}", exitOK, "not valid JSON"},
		{"pub /t/k @order.json", exitOK, "not read as a file"},
		{"pub /t/k 1 -timeout 0", exitUsage, "above zero"},
		{"verify -judge absent -rate 0", exitFailed, "-rate 0 means the default, 200"},
		{"verify -judge absent -partitions 3", exitFailed, "-partitions has no effect without -create"},
		{"version now", exitOK, "takes no arguments"},
		{"pub /t/k -json false", exitOK, ""},
		{"pub /t/k -mid=-text -header a=1 -header b=2 -text {a:1}", exitOK, ""},
		{"pub /t/k -- -mid", exitOK, ""},
	} {
		t.Run(tc.line, func(t *testing.T) {
			r := startCmd(t, vars, strings.NewReader(""), strings.Fields(tc.line)...)
			r.wait(t, tc.code)
			got := r.err.String()
			if !strings.Contains(got, tc.want) || tc.want == "" && strings.Contains(got, "warning") {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestMisspeltVariablesAreNamed(t *testing.T) {
	var out strings.Builder
	warnMisspeltVariables(&out, []string{"TIDECTL_NODE=a:1", "TIDECTL_ADMIN=a:2", "TIDECTL_TOKENS=", "TIDECTL_VERSION=1"})
	if out.String() != "tidectl: warning: the variable \"TIDECTL_NODE\" is ignored: did you mean TIDECTL_NODES?\n" {
		t.Error(out.String())
	}
}
