package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// knownHosts returns the hosts as any node knows them, or nil if none answers at once.
func (a *app) knownHosts(ctx context.Context) []*tarnv1.Host {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	all, _ := a.api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	return all.GetHosts()
}

// printVersions says which machines run which release, unless all run the same.
func printVersions(w io.Writer, nodes []*tarnv1.RaftServer, hosts []*tarnv1.Host) {
	users := map[string][]string{}
	for _, h := range hosts {
		users[h.GetVersion()] = append(users[h.GetVersion()], "host "+h.GetName())
	}
	for _, n := range nodes {
		users[n.GetVersion()] = append(users[n.GetVersion()], "node "+n.GetAddress())
	}
	delete(users, "")
	if len(users) < 2 {
		return
	}
	fmt.Fprintln(w, "versions  differ; see `tarn runbook upgrade`")
	for _, version := range slices.Sorted(maps.Keys(users)) {
		fmt.Fprintf(w, "          %s: %s\n", command.Printable(version), display.Some(users[version]))
	}
}
