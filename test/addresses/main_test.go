package addresses

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"tarn/agent/endpoint"
	"tarn/cmd/tarn/cli"
)

var inVM = os.Getenv("TARN_VM") != ""

const apartVariable = "TARN_ADDRESSES_APART"

// TestMain is also tarn, and the program that uses a mount.
func TestMain(m *testing.M) {
	switch {
	case len(os.Args) > 2 && os.Args[1] == "use":
		use(os.Args[2], os.Args[3], os.Args[4:])
	case len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-test."):
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		os.Exit(cli.Run(ctx, os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr))
	case !inVM && os.Getenv("TARN_E2E") != "" && os.Geteuid() == 0 && os.Getenv(apartVariable) == "":
		fmt.Println(apart())
		os.Exit(1)
	default:
		os.Exit(m.Run())
	}
}

// apart runs the tests in namespaces that end with them. The shell stays, to bury processes.
func apart() error {
	unshare, err := exec.LookPath("unshare")
	if err = errors.Join(err, os.MkdirAll(endpoint.Root, 0o700)); err != nil {
		return err
	}
	script := `mount -t tmpfs tmpfs "$0" && ip link set lo up && "$@"; exit $?`
	args := append([]string{unshare, "--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", script, endpoint.Root}, os.Args...)
	return syscall.Exec(unshare, args, append(os.Environ(), apartVariable+"=1"))
}
