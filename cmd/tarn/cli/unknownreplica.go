package cli

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type replicaUnknown struct {
	List    unknownList    `cmd:"" help:"List replicas that exist on hosts but not in the control plane's state; operators only."`
	Adopt   unknownAdopt   `cmd:"" help:"Make an unknown replica a replica of its share again, with its current data; operators only."`
	Dismiss unknownDismiss `cmd:"" help:"Let the share continue without an unknown replica, whose data stay on its host; operators only."`
}

var unknownView = view[*tarnv1.UnknownReplica]{
	id: (*tarnv1.UnknownReplica).GetReplicaId,
	list: []column[*tarnv1.UnknownReplica]{
		{"REPLICA", (*tarnv1.UnknownReplica).GetReplicaId},
		{"SHARE", (*tarnv1.UnknownReplica).GetShareId},
		{"EPOCH", func(u *tarnv1.UnknownReplica) string { return strconv.FormatUint(u.GetEpoch(), 10) }},
		{"WAS", func(u *tarnv1.UnknownReplica) string {
			if u.GetPrimary() {
				return "active"
			}
			return "secondary"
		}},
		{"USED", func(u *tarnv1.UnknownReplica) string { return bytesText(u.GetUsedBytes()) }},
		{"HOST", (*tarnv1.UnknownReplica).GetHost},
		{"DATASET", (*tarnv1.UnknownReplica).GetDataset},
		{"STATE", sentence(unknownStateText)},
	},
}

func unknownStateText(u *tarnv1.UnknownReplica) string {
	switch {
	case u.GetPurge().GetError() != "":
		return "being removed: " + u.GetPurge().GetError()
	case u.GetPurge() != nil:
		return "being removed (" + u.GetPurge().GetReason() + ")"
	case u.GetDismissedBy() != "":
		return "dismissed by " + u.GetDismissedBy()
	case u.GetFoundAt() != nil:
		return "the share waits for a decision"
	}
	return "kept"
}

type unknownList struct {
	Share string `arg:"" optional:"" help:"Name, id, dataset or path of the share. Defaults to all shares."`
	watchFlags
}

func (c *unknownList) Run(ctx context.Context, a *app, api *client.Client) error {
	shareID, err := optionalID(ctx, c.Share, a.share)
	if err != nil {
		return err
	}
	req := &tarnv1.ListUnknownReplicasRequest{ShareId: shareID}
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		found, err := api.Replicas.ListUnknownReplicas(ctx, req)
		if err != nil {
			return err
		}
		if len(found.GetSilentHosts()) > 0 {
			fmt.Fprintf(a.stderr, "not told yet what they have: %s\n", strings.Join(found.GetSilentHosts(), ", "))
		}
		return unknownView.printList(a, w, found.GetUnknownReplicas())
	})
}

type unknownAdopt struct {
	Replica string `arg:"" help:"Id of the replica, as the list command prints it."`
}

func (c *unknownAdopt) Run(ctx context.Context, a *app, api *client.Client) error {
	r, err := api.Replicas.AdoptUnknownReplica(ctx, &tarnv1.UnknownReplicaRequest{ReplicaId: c.Replica})
	return replicaView.printChange(a, r, err, "replica "+c.Replica+" belongs to its share again", "Share", "Host", "Replica state")
}

type unknownDismiss struct {
	Replica string `arg:"" help:"Id of the replica, as the list command prints it."`
}

func (c *unknownDismiss) Run(ctx context.Context, a *app, api *client.Client) error {
	share, err := api.Replicas.DismissUnknownReplica(ctx, &tarnv1.UnknownReplicaRequest{ReplicaId: c.Replica})
	return shareView.printChange(a, share, err, "share "+nameOf(share)+" goes on without replica "+c.Replica+", whose data stay on its host", "May write")
}
