package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"tarn/controlplane/client"
	"tarn/controlplane/web"
	tarnv1 "tarn/proto/tarn/v1"
)

type uiCmd struct {
	Port uint16 `help:"Port on 127.0.0.1; 0 picks a free one." default:"0"`
}

// Run serves the pages on loopback until ctx ends. They call the API with the caller's credentials.
func (c *uiCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	if _, err := api.Permissions.GetPermissions(ctx, &tarnv1.GetPermissionsRequest{}); err != nil {
		return err
	}
	pages, path, err := web.NewLoopback(api)
	if err != nil {
		return err
	}
	socket, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(int(c.Port)))
	if err != nil {
		return fail(exitFailure, "%w", err).next("without --port, `tarn ui` picks a free port")
	}
	printLink(a, socket.Addr().(*net.TCPAddr), path)
	server := &http.Server{Handler: pages, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // Serve returns the error that matters
	if err := server.Serve(socket); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// printLink prints the link to stdout, and how to use it to stderr.
func printLink(a *app, address *net.TCPAddr, path string) {
	if !a.Quiet {
		fmt.Fprintf(a.stderr, "Open this link within %.0f minutes. It logs in once, with your rights. Ctrl-C ends the session.\n", web.LinkLife.Minutes())
		if a.Env["SSH_CONNECTION"] != "" {
			fmt.Fprintf(a.stderr, "On the browser's machine, first run: ssh -N -L %d:%s THIS-SERVER\n", address.Port, address)
		}
	}
	fmt.Fprintf(a.stdout, "http://%s%s\n", address, path)
}
