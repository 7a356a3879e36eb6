package servers

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"
)

var (
	powerCuts = flag.Int("cuts", 10, "number of power cuts of TestWritablePowerCuts")
	unsynced  = flag.Bool("unsynced", false, "leave its bricks at sync=standard, with which it has to fail")
)

// The three hosts of a writable share lose power at once. Three emulated servers would miss the engine's timeouts, so one machine
// of test/vm has them all. Its part is agent/gluster.TestBetweenPowerCuts.
func TestWritablePowerCuts(t *testing.T) {
	if os.Getenv("TARN_SERVERS") == "" {
		t.Skip("skipped: boots a machine in QEMU; run make suite-servers-writable")
	}
	dir := t.TempDir()
	sh := func(script string) ([]byte, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", script, dir)
		cmd.Dir = root
		return cmd.CombinedOutput()
	}
	if out, err := sh(`truncate -s 256M "$0"/{1,2,3,4}; CGO_ENABLED=0 go test -c -o "$0/work/" ./agent/gluster`); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for boot := range *powerCuts + 1 {
		last := boot == *powerCuts
		out, err := sh(fmt.Sprintf(`TARN_VM_ICOUNT=1 test/vm/run -t 1200 -d "$0/work" -l "$(test/vm/gluster)" -D"$0"/{1,2,3,4} \
			./gluster.test -test.v -test.run TestBetweenPowerCuts -boot %d -last=%t -unsynced=%t`, boot, last, *unsynced))
		end := regexp.MustCompile(`the power is cut after \d+ changes|--- PASS`).Find(out)
		if end == nil || (err == nil) != last || bytes.Contains(out, []byte("--- FAIL")) {
			t.Fatalf("boot %d: %v\n%s", boot, err, out)
		}
		t.Logf("boot %d: %s", boot, end)
	}
}
