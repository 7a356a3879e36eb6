package cli

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/compared"
	tarnv1 "tarn/proto/tarn/v1"
)

type replicaCancel struct {
	Share string `arg:"" help:"Name, id, dataset or path of the share."`
	OpID  string `name:"op-id" help:"Cancel only the promotion with this operation id."`
}

func (c *replicaCancel) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.shareID(ctx, c.Share)
	if err != nil {
		return err
	}
	r, err := api.Replicas.CancelPromotion(ctx, &tarnv1.CancelPromotionRequest{ShareId: id, OpId: c.OpID})
	if connect.CodeOf(err) == connect.CodeFailedPrecondition {
		return fail(exitRefused, "%w", err).next("`tarn share show %s` says who may write, and what a promotion waits for", id)
	}
	return replicaView.printChange(a, r, err, "the promotion of "+c.Share+" is cancelled")
}

type replicaResync struct {
	waitFlags
	Replica string `arg:"" help:"Replica, as id, SHARE/ZONE or SHARE/HOST."`
}

func (c *replicaResync) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.replicaID(ctx, c.Replica)
	if err != nil {
		return err
	}
	r, err := api.Replicas.ResyncReplica(ctx, &tarnv1.GetRequest{Id: id})
	if err != nil {
		return err
	}
	if a.isWritable(ctx, r.GetShareId()) {
		fmt.Fprintln(a.stderr, "nothing was changed: a replica of a writable share heals by itself")
	}
	if c.Wait {
		a.SetPending("the replica is compared and sent what it lacks all the same", "`tarn replica show "+id+"` says how far it is")
		isDamaged := func(ctx context.Context) error {
			now, err := api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: id})
			if compared.Damaged(now.GetComparison()) {
				return damagedCopy(c.Replica, id)
			}
			return err
		}
		if r, err = a.awaitInSyncUnless(ctx, c.waitFlags, id, isDamaged); err != nil {
			return err
		}
	}
	return replicaView.printDone(a, r, "replica "+c.Replica+doneText(c.Wait, "compared with its source"), "Replica state", "Lag")
}

type replicaSet struct {
	keepFlags
	Replica  string   `arg:"" help:"Replica, as id, SHARE/ZONE or SHARE/HOST."`
	Property []string `aliases:"metadata" sep:"none" placeholder:"KEY=VALUE" help:"Metadata to set; repeatable."`
	Replace  bool     `with:"property" help:"Make --property replace all metadata instead of adding to it."`
	Keep     string   `help:"Retention policy, such as 48h:1h,90d:1d; none keeps no history, share selects the share's policy, and group returns a member to its group's. Its days end at midnight UTC. Operators only." placeholder:"POLICY"`
	offsiteFlags
}

// Validate is called by kong after parsing. It requires at least one change.
func (c *replicaSet) Validate() error {
	if c.Now && c.Keep == "" {
		return errors.New("--now needs --keep=POLICY")
	}
	if len(c.Property) == 0 && c.Keep == "" && !c.given() {
		return errors.New("missing flags: --property=KEY=VALUE or --keep=POLICY")
	}
	return nil
}

func (c *replicaSet) Run(ctx context.Context, a *app, api *client.Client) error {
	metadata, err := parsePairs("--property", c.Property)
	if err != nil {
		return err
	}
	r, err := a.replica(ctx, c.Replica)
	if err == nil && c.given() {
		r, err = c.apply(ctx, api, r)
	}
	if err == nil && c.Keep != "" {
		r, err = a.setKeep(ctx, r, c.Keep, c.keepFlags)
	}
	if err == nil && len(metadata) > 0 {
		r, err = api.Replicas.SetReplicaMetadata(ctx, &tarnv1.SetMetadataRequest{Id: r.GetId(), Metadata: metadata, Replace: c.Replace})
	}
	return replicaView.printChange(a, r, err, "replica "+c.Replica+" is changed", "Own policy", "May be away", "Metadata")
}

type replicaUnset struct {
	Replica string   `arg:"" help:"Replica, as id, SHARE/ZONE or SHARE/HOST."`
	Keys    []string `arg:"" help:"Metadata keys to remove."`
}

func (c *replicaUnset) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.replicaID(ctx, c.Replica)
	if err != nil {
		return err
	}
	r, err := api.Replicas.UnsetReplicaMetadata(ctx, &tarnv1.UnsetMetadataRequest{Id: id, Keys: c.Keys})
	return replicaView.printChange(a, r, err, "replica "+c.Replica+" is changed", "Metadata")
}

type replicaResetState struct {
	Replica string `arg:"" help:"Replica, as id, SHARE/ZONE or SHARE/HOST."`
	Status  string `arg:"" help:"New status, for example available or error."`
}

func (c *replicaResetState) Run(ctx context.Context, a *app, api *client.Client) error {
	return replicaView.resetStatus(ctx, a, c.Replica, c.Status, a.replicaID, api.Replicas.ResetReplicaStatus)
}

type replicaResetReplState struct {
	Replica string `arg:"" help:"Replica, as id, SHARE/ZONE or SHARE/HOST."`
	State   string `arg:"" help:"New replica state: in_sync, out_of_sync or error."`
}

func (c *replicaResetReplState) Run(ctx context.Context, a *app, api *client.Client) error {
	state, err := parseEnum[tarnv1.ReplicaState]("replica state", c.State)
	if err != nil {
		return err
	}
	id, err := a.replicaID(ctx, c.Replica)
	if err != nil {
		return err
	}
	r, err := api.Replicas.ResetReplicaState(ctx, &tarnv1.ResetReplicaStateRequest{Id: id, ReplicaState: state})
	return replicaView.printChange(a, r, err, "replica "+c.Replica+" is reset", "Replica state")
}

type replicaDelete struct {
	waitFlags
	command.YesFlag
	Replicas []string `arg:"" help:"Replicas, each as id, SHARE/ZONE or SHARE/HOST."`
	Force    bool     `help:"Do not wait for the host, and delete even the last replica that has the data; operators only."`
}

func (c *replicaDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	replicas, err := resolveAll(ctx, c.Replicas, a.replica)
	if err != nil {
		return err
	}
	others, err := c.confirmLeaving(ctx, a, replicas)
	if err != nil {
		return err
	}
	if err := a.confirmReplicas(ctx, c.Yes, others); err != nil {
		return err
	}
	return deleteInTurn(a, replicas, func(t target[*tarnv1.Replica]) error { return c.delete(ctx, a, t) })
}

func (c *replicaDelete) delete(ctx context.Context, a *app, t target[*tarnv1.Replica]) error {
	s, err := a.share(ctx, t.record.GetShareId())
	if err != nil {
		return err
	}
	if _, err := a.api.Replicas.DeleteReplica(ctx, &tarnv1.DeleteReplicaRequest{Id: t.record.GetId(), Force: c.Force}); err != nil {
		return err
	}
	second, err := a.leavingWith(ctx, s, t.record)
	if err != nil {
		return err
	}
	names := append([]string{t.ref}, second...)
	for i, id := range append([]string{t.record.GetId()}, second...) {
		a.held = blockingHost{share: s.GetId(), by: func(r *tarnv1.Replica) bool { return r.GetId() == id }}
		if !c.Force {
			a.held.hint = forceHint
		}
		err = a.awaitGone(ctx, c.waitFlags, "replica "+names[i], func(ctx context.Context) (tarnv1.Status, error) {
			r, err := a.replica(ctx, id)
			return r.GetStatus(), err
		})
		if err != nil {
			return err
		}
		a.PrintResult(id, "replica %s %s", names[i], deletionText(c.Wait))
	}
	return nil
}

type replicaExportLocation struct {
	List replicaExportLocationList `cmd:"" help:"List a replica's export locations."`
}

type replicaExportLocationList struct {
	watchFlags
	Replica string `arg:"" help:"Replica, as id, SHARE/ZONE or SHARE/HOST."`
}

func (c *replicaExportLocationList) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.replicaID(ctx, c.Replica)
	if err != nil {
		return err
	}
	return locationView.watchList(ctx, a, c.watchFlags, func(ctx context.Context) ([]*tarnv1.ExportLocation, error) {
		answer, err := api.Replicas.ListReplicaExportLocations(ctx, &tarnv1.GetRequest{Id: id})
		return answer.GetExportLocations(), err
	})
}
