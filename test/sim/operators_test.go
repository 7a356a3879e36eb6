package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/client"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
)

// failoverLimit is the tarn:auto_failover of the shares that have it.
const failoverLimit = 40 * time.Second

var errUntrue = errors.New("an operator would not do that now")

// replicationSpecs returns the extra specs for the word auto or manual.
func replicationSpecs(failover string) map[string]string {
	specs := map[string]string{"tarn:rpo": "10s", "tarn:keep": defaultPolicy}
	if failover == "auto" {
		specs["tarn:auto_failover"] = failoverLimit.String()
	}
	return specs
}

// createShare takes the share's name, its host, readable or dr, and auto or manual.
func (w *world) createShare(args []string) error {
	name, specs := args[0], replicationSpecs(args[3])
	specs["driver_handles_share_servers"], specs["replication_type"] = "false", args[2]
	specs["snapshot_support"], specs["revert_to_snapshot_support"] = "true", "true"
	if _, err := ask(w, w.api.ShareTypes.CreateShareType, &tarnv1.CreateShareTypeRequest{Name: name, ExtraSpecs: specs}); err != nil {
		return err
	}
	req := &tarnv1.CreateShareRequest{Name: name, SizeGib: 1, ShareType: name, OnlyHost: w.place(args[1]).String()}
	_, err := ask(w, w.api.Shares.CreateShare, req)
	if err == nil {
		w.within(time.Minute, func() bool {
			return w.oracle.ownerOf(w.oracle.share(name)).GetStatus() == tarnv1.Status_STATUS_AVAILABLE
		})
	}
	return err
}

func (w *world) setOnIsolation(args []string) error {
	return w.setSpecs(args[0], map[string]string{"tarn:on_isolation": args[1]})
}

func (w *world) setSpecs(share string, specs map[string]string) error {
	_, err := ask(w, w.api.Shares.SetShareSpecs, &tarnv1.SetShareSpecsRequest{Id: w.oracle.share(share).GetId(), ExtraSpecs: specs})
	return err
}

// calm waits until the copies are in sync, and the owners know it.
func (w *world) calm([]string) error {
	w.within(time.Minute, w.oracle.service.allConfirmed)
	return nil
}

func (w *world) createCopy(args []string) error {
	req := &tarnv1.CreateReplicaRequest{ShareId: w.oracle.share(args[0]).GetId(), OnlyHost: w.place(args[1]).String()}
	if !w.place(args[1]).isFirst() {
		req.Offsite, req.Keep = &tarnv1.Offsite{Rpo: durationpb.New(time.Minute)}, defaultPolicy
	}
	_, err := ask(w, w.api.Replicas.CreateReplica, req)
	if err == nil { // it may get a stream, and be removed, before the oracle looks again
		w.oracle.service.factsOf(w.oracle.share(args[0])).hadCopy = true
	}
	return err
}

// deleteCopy takes a share, a place, and perhaps the word force.
func (w *world) deleteCopy(args []string) error {
	return w.deleteReplica(w.replicaNamed(args), slices.Contains(args[2:], "force"))
}

// deleteReplica also uses force if the replica's host is off, but then never against the source of a recovery.
func (w *world) deleteReplica(r *tarnv1.Replica, force bool) error {
	if r == nil {
		return errUntrue
	}
	share, _ := w.oracle.log.Share(r.GetShareId())
	isSource := share.GetFencing().GetRecoveringFrom() == r.GetId()
	w.oracle.checkHistory() // since the last look, a full owner may have shed the states that this copy has
	for _, member := range w.oracle.membersOf(share) {
		w.oracle.orderDeletion(deleteReplica, w.oracle.replicaIn(member, w.oracle.placeOf(r)).GetId())
	}
	w.oracle.service.disinherit(share, w.oracle.hostOf(r))
	force = force || !w.oracle.hostOf(r).on() && !isSource
	isLast := !force && w.oracle.hasLastData(r)
	_, err := ask(w, w.api.Replicas.DeleteReplica, &tarnv1.DeleteReplicaRequest{Id: r.GetId(), Force: force})
	if isLast && err == nil {
		w.broken(writesAreKept, "the last replica with the data of %s is deleted without force", share.GetName())
	}
	return err
}

func (w *world) allow(args []string) error {
	rule, err := ask(w, w.api.AccessRules.AllowAccess, &tarnv1.AllowAccessRequest{
		ShareId: w.oracle.share(args[0]).GetId(), AccessType: "ip", AccessTo: args[1], AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW,
	})
	if err == nil {
		w.oracle.denials.allowed[args[1]] = allowance{rule, time.Now()}
	}
	return err
}

func (w *world) deny(args []string) error {
	rule, allowed := w.oracle.denials.allowed[args[0]]
	if !allowed {
		return errUntrue
	}
	_, err := ask(w, w.api.AccessRules.DenyAccess, &tarnv1.GetRequest{Id: rule.GetId()})
	if err == nil {
		w.oracle.denials.deny(args[0])
	}
	return err
}

func (w *world) limitToReading(args []string) error {
	req := &tarnv1.UpdateAccessRuleRequest{Id: w.oracle.denials.allowed[args[0]].GetId(), AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RO}
	rule, err := ask(w, w.api.AccessRules.UpdateAccessRule, req)
	if err == nil {
		w.oracle.denials.allowed[args[0]] = allowance{rule, time.Now()}
	}
	return err
}

func (w *world) promote(args []string) error {
	target := w.replicaNamed(args)
	_, err := ask(w, w.api.Replicas.PromoteReplica, &tarnv1.PromoteReplicaRequest{Id: target.GetId(), OpId: uuid.NewString()})
	return err
}

// promoteOrFailOver promotes as Manila's API does.
func (w *world) promoteOrFailOver(args []string) error {
	req := &tarnv1.PromoteReplicaRequest{Id: w.replicaNamed(args).GetId(), OpId: uuid.NewString(), FailOver: true}
	w.oracle.forecasts[req.GetOpId()] = forecast{}
	_, err := askWithin(w, planningTime, w.api.Replicas.PromoteReplica, req)
	return err
}

// force attests that the owner's host is off, if it is. A third argument is its max_loss.
func (w *world) force(args []string) error {
	owner, target := w.oracle.hostOf(w.oracle.ownerOf(w.oracle.share(args[0]))), w.replicaNamed(args)
	req := &tarnv1.PromoteReplicaRequest{Id: target.GetId(), OpId: uuid.NewString(), Force: true, Consent: &tarnv1.Consent{Reason: "simulation"}}
	var said forecast
	if w.oracle.instants.promised[target.GetId()] {
		plan, _ := ask(w, w.api.Replicas.PreviewPromotion, &tarnv1.GetRequest{Id: target.GetId()}) // the promotion fails in the same way
		said.noInstant = forecastOf(plan.GetOwnerSilent().GetLoss()).noInstant
	}
	if len(args) > 2 {
		said.longest = new(time.Since(ago(args[2]).AsTime()))
		req.Consent.MaxLoss = durationpb.New(*said.longest)
	}
	w.oracle.forecasts[req.GetOpId()], req.AttestHostIsDown = said, owner != nil && !owner.on()
	_, err := ask(w, w.api.Replicas.PromoteReplica, req)
	return err
}

func (w *world) cancel(args []string) error {
	share := w.oracle.share(args[0])
	op := cmp.Or(share.GetFencing().GetPreparing().GetOpId(), share.GetFencing().GetOpId())
	_, err := ask(w, w.api.Replicas.CancelPromotion, &tarnv1.CancelPromotionRequest{ShareId: share.GetId(), OpId: op})
	return err
}

// failOver waits until the leader misses a host, and fails it over. It attests that the host is off, if it is.
func (w *world) failOver(args []string) error {
	m := w.machine(args[0])
	req := &tarnv1.FailOverHostRequest{Id: m.name, DryRun: true, AttestHostIsDown: !m.on()}
	plan, err := ask(w, w.api.Hosts.FailOverHost, req)
	for begun := time.Now(); len(plan.GetConsents()) == 0 && time.Since(begun) < 20*time.Second && w.verdict == nil; {
		w.wait(5 * time.Second)
		plan, err = ask(w, w.api.Hosts.FailOverHost, req)
	}
	if len(plan.GetConsents()) == 0 {
		return cmp.Or(err, fmt.Errorf("no share can move: %v", plan.GetPlan().GetShares()))
	}
	w.oracle.checkForecast(plan.GetPlan())
	for _, consent := range plan.GetConsents() {
		for _, s := range plan.GetPlan().GetShares() {
			if s.GetShareId() == consent.GetShareId() {
				w.oracle.forecasts[consent.GetOpId()] = forecastOf(s.GetLoss())
			}
		}
	}
	req.DryRun, req.Consents, req.Reason = false, plan.GetConsents(), "simulation"
	done, err := ask(w, w.api.Hosts.FailOverHost, req)
	for _, refusal := range done.GetRefusals() {
		err = errors.Join(err, errors.New(refusal))
	}
	return err
}

// takeOver does the steps of `tarn takeover` on one of two servers, if the other is off.
func (w *world) takeOver(args []string) error {
	survivor := w.machine(args[0])
	other := w.nodes[1-slices.Index(w.nodes, survivor)]
	if other.on() || !survivor.on() {
		return errUntrue
	}
	api := w.clientOf(survivor)
	defer api.Close()
	req := &tarnv1.TakeOverRequest{Off: []string{other.name}}
	w.oracle.takingOver, w.oracle.takenOver = survivor, other
	defer func() { w.oracle.takingOver = nil }()
	_, err := ask(w, api.Operator.TakeOver, req)
	for tries := 1; tries < 4 && err != nil && connect.CodeOf(err) != connect.CodeFailedPrecondition; tries++ { // it may have taken effect
		_, err = ask(w, api.Operator.TakeOver, req)
	}
	if err != nil {
		return err
	}
	w.oracle.tookOver(survivor, other)
	w.wait(5 * time.Second)
	return w.failOver([]string{other.name})
}

// replaceHost drains the first host to the second.
func (w *world) replaceHost(args []string) error {
	w.oracle.hadMaintenance = true
	_, err := ask(w, w.api.Hosts.ReplaceHost, &tarnv1.ReplaceHostRequest{Id: args[0], By: args[1], Reason: "simulation"})
	return err
}

func (w *world) drain(args []string) error {
	w.oracle.hadMaintenance = true
	_, err := ask(w, w.api.Hosts.DrainHost, &tarnv1.DisableHostRequest{Id: args[0], Reason: "simulation"})
	return err
}

func (w *world) evacuate(args []string) error {
	w.oracle.hadMaintenance = true
	_, err := ask(w, w.api.Hosts.Evacuate, &tarnv1.MoveSharesRequest{HostId: args[0]})
	return err
}

func (w *world) failBack(args []string) error {
	_, err := ask(w, w.api.Hosts.FailBack, &tarnv1.MoveSharesRequest{HostId: args[0]})
	return err
}

// removeHost removes a host that is off, with its copies.
func (w *world) removeHost(args []string) error {
	m := w.machine(args[0])
	if m.on() {
		return errUntrue
	}
	for _, share := range w.oracle.shares() {
		for _, pool := range w.poolsOf(m) {
			_ = w.deleteReplica(w.oracle.replicaIn(share, place{m, pool}), false) // the removal names a replica that is left
		}
	}
	w.wait(time.Second)
	_, err := ask(w, w.api.Hosts.RemoveHost, &tarnv1.GetRequest{Id: m.host.id})
	return err
}

// recoverShare brings a share back from the off-site host, if its hosts at home are off or have lost their pools.
func (w *world) recoverShare(args []string) error {
	share := w.oracle.share(args[0])
	if !w.oracle.isLostAtHome(share) {
		return errUntrue
	}
	req := &tarnv1.RecoverSharesRequest{FromHost: "box", Names: []string{share.GetId()}, ToHost: w.place(args[1]).String(), DryRun: true}
	plan, err := ask(w, w.api.Replicas.RecoverShares, req)
	for begun := time.Now(); !canRecover(plan, share) && time.Since(begun) < 20*time.Second && w.verdict == nil; {
		w.wait(5 * time.Second)
		plan, err = ask(w, w.api.Replicas.RecoverShares, req)
	}
	if !canRecover(plan, share) {
		return cmp.Or(err, fmt.Errorf("it cannot come back: %v", plan))
	}
	w.oracle.recovers(share, plan.GetShares()[0])
	req.DryRun, req.Confirmation = false, plan.GetConfirmation()
	_, err = ask(w, w.api.Replicas.RecoverShares, req)
	if refusal, _ := client.Detail[*tarnv1.Refusal](err); refusal.GetReason() == cause.Changed {
		return w.recoverShare(args)
	}
	return err
}

func canRecover(plan *tarnv1.Recovery, share *tarnv1.Share) bool {
	all := plan.GetShares()
	return len(all) == 1 && all[0].GetObstacle() == "" && all[0].GetShareId() == share.GetId()
}
