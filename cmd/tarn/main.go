// Command tarn is the whole product in one binary: the control-plane daemon, the storage
// agent, the command line and a local cluster for experiments.
package main

import (
	"cmp"
	"context"
	_ "embed"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"tarn/cmd/tarn/cli"
)

//go:embed VERSION
var release string

// version is set by make, with -ldflags "-X main.version=VERSION".
var version string

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	version = cmp.Or(version, strings.TrimSpace(release)+"+dev")
	code := cli.Program{Version: version}.Run(ctx, os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
