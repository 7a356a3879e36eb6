package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type hostOrphans struct {
	List  orphansList  `cmd:"" help:"List orphans: datasets on hosts that no longer belong to a replica."`
	Adopt unknownAdopt `cmd:"" help:"Make an orphan a replica of its share again, with its current data."`
	Purge orphansPurge `cmd:"" help:"Destroy an orphan permanently."`
}

type orphansList struct {
	Host string `arg:"" optional:"" help:"Name or id of the host. Defaults to all hosts."`
	watchFlags
}

func (c *orphansList) Run(ctx context.Context, a *app, api *client.Client) error {
	hostID := ""
	if c.Host != "" {
		var err error
		if hostID, err = a.hostID(ctx, c.Host); err != nil {
			return err
		}
	}
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		found, err := api.Replicas.ListUnknownReplicas(ctx, &tarnv1.ListUnknownReplicasRequest{})
		if err != nil {
			return err
		}
		if len(found.GetSilentHosts()) > 0 {
			fmt.Fprintf(a.stderr, "not told yet what they have: %s\n", strings.Join(found.GetSilentHosts(), ", "))
		}
		return unknownView.printList(a, w, slices.DeleteFunc(found.GetUnknownReplicas(), func(u *tarnv1.UnknownReplica) bool {
			return hostID != "" && u.GetHostId() != hostID
		}))
	})
}

type orphansPurge struct {
	waitFlags
	Replica string `arg:"" help:"Id of the replica, as the list command prints it."`
	Reason  string `required:"" help:"Reason for destroying the data. It is recorded with the request."`
	Yes     bool   `help:"Do not ask for confirmation."`
}

func (c *orphansPurge) Run(ctx context.Context, a *app, api *client.Client) error {
	u, err := findUnknown(ctx, api, c.Replica)
	if err != nil {
		return err
	}
	if u != nil {
		if _, err := api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: u.GetShareId()}); connect.CodeOf(err) == connect.CodeNotFound && !u.GetPrimary() {
			fmt.Fprintf(a.stderr, "the cluster does not know its share, so this may be the only copy: `tarn recover %s --from %s` brings it back\n", shellWord(u.GetDataset()), placeOf(u.GetHost(), ""))
		}
		err = a.Confirm(ctx, c.Yes, "This destroys %s on %s for good: %s of share %s.", u.GetDataset(), u.GetHost(), bytesText(u.GetUsedBytes()), u.GetShareId())
		if err != nil {
			return err
		}
	}
	ordered, err := api.Replicas.PurgeUnknownReplica(ctx, &tarnv1.PurgeUnknownReplicaRequest{ReplicaId: c.Replica, Reason: c.Reason})
	if err != nil {
		return err
	}
	if !c.Wait {
		return unknownView.printDone(a, ordered, "orphan "+c.Replica+" is being purged")
	}
	err = a.await(ctx, c.waitFlags, "purge", func(ctx context.Context) (progress, error) {
		left, err := findUnknown(ctx, api, c.Replica)
		if err != nil || left == nil {
			return progress{done: err == nil, text: "nothing of it is left", fraction: 1}, err
		}
		return progress{text: unknownStateText(left), fraction: -1}, nil
	})
	if err != nil {
		return err
	}
	a.PrintResult(c.Replica, "purged %s", c.Replica)
	return nil
}

// findUnknown returns the entry for replicaID in the list of unknown replicas, or nil if it is not
// listed.
func findUnknown(ctx context.Context, api *client.Client, replicaID string) (*tarnv1.UnknownReplica, error) {
	found, err := api.Replicas.ListUnknownReplicas(ctx, &tarnv1.ListUnknownReplicasRequest{})
	if err != nil {
		return nil, err
	}
	for _, u := range found.GetUnknownReplicas() {
		if u.GetReplicaId() == replicaID {
			return u, nil
		}
	}
	return nil, nil
}
