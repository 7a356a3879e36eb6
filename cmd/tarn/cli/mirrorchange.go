package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// replicasOf returns the replicas of a share that have one of the ids.
func (a *app) replicasOf(ctx context.Context, shareID string, ids []string) ([]*tarnv1.Replica, error) {
	answer, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: shareID})
	return slices.DeleteFunc(answer.GetReplicas(), func(r *tarnv1.Replica) bool { return !slices.Contains(ids, r.GetId()) }), err
}

// noteEach prints a line about each of the given replicas of a share. format takes its id and place.
func (a *app) noteEach(ctx context.Context, shareID string, ids []string, format string) error {
	replicas, err := a.replicasOf(ctx, shareID, ids)
	for _, r := range replicas {
		fmt.Fprintf(a.stderr, format+"\n", r.GetId()+" ("+command.Printable(placeText(r))+")")
	}
	return err
}

func without(ids []string, unwanted ...string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return slices.Contains(unwanted, id) })
}

// joinMirror names the third replica that came with the new replica r of the writable share s, and
// waits for both if --wait is given.
func (c *replicaCreate) joinMirror(ctx context.Context, a *app, s *tarnv1.Share, r *tarnv1.Replica) (*tarnv1.Replica, error) {
	third := without(inSlots(s, slotMarking, slotFilling), r.GetId())
	if c.Replaces != "" {
		third = nil
		fmt.Fprintf(a.stderr, "replica %s is replaced; its host keeps the data as a divergent copy\n", command.Printable(c.Replaces))
	}
	if err := a.noteEach(ctx, s.GetId(), third, "replica %s is made as well, since a writable share has one replica or three"); err != nil || !c.Wait {
		return r, err
	}
	a.SetPending("the replica is filled all the same", "`tarn share show "+s.GetId()+"` says how far it is")
	if err := a.awaitMirror(ctx, c.waitFlags, "replica "+r.GetId(), s.GetId(), append(third, r.GetId())); err != nil {
		return nil, err
	}
	return a.replica(ctx, r.GetId())
}

// awaitMirror waits until the joining replicas of a writable share are active and serve clients.
func (a *app) awaitMirror(ctx context.Context, flags waitFlags, what, shareID string, joining []string) error {
	return a.await(ctx, flags, what, func(ctx context.Context) (progress, error) {
		answer, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: shareID})
		if err != nil {
			return progress{}, err
		}
		return fillProgress(answer.GetReplicas(), joining)
	})
}

// fillProgress returns the progress of the first joining replica that is not ready. It estimates the
// copied part from the space that the share's replicas use.
func fillProgress(all []*tarnv1.Replica, joining []string) (progress, error) {
	var most int64
	for _, r := range all {
		most = max(most, r.GetObserved().GetUsedBytes())
	}
	out := progress{done: true, text: "active", fraction: 1}
	for _, id := range joining {
		i := slices.IndexFunc(all, func(r *tarnv1.Replica) bool { return r.GetId() == id })
		if i < 0 || all[i].GetStatus() == tarnv1.Status_STATUS_DELETING {
			return out, fail(exitFailure, "replica %s was deleted meanwhile", id)
		}
		r, seen := all[i], all[i].GetObserved()
		if _, err := statusProgress(r.GetStatus()); err != nil {
			return out, fmt.Errorf("replica %s: %w", id, err)
		}
		if !out.done || isActive(r) && seen.GetWritable() && len(r.GetExportLocations()) > 0 {
			continue
		}
		out = progress{text: "filling", figures: ", " + bytesText(seen.GetUsedBytes()), fraction: float64(seen.GetUsedBytes()) / float64(max(1, most))}
		if isActive(r) {
			out.text = "starting its NFS server"
		}
		if who := seen.GetWaitingFor(); who != "" {
			out.text += ", waits for " + who
		} else if why := display.ReplicaError(r); why != "" {
			out.text += ": " + command.Printable(why)
		}
	}
	return out, nil
}

// confirmLeaving asks for confirmation if a deletion changes the members of a writable share. It
// returns the targets that belong to other shares.
func (c *replicaDelete) confirmLeaving(ctx context.Context, a *app, all []target[*tarnv1.Replica]) (others []target[*tarnv1.Replica], err error) {
	var questions []string
	named := map[string]bool{}
	for _, t := range all {
		s, err := a.share(ctx, t.record.GetShareId())
		switch ids := members(s); {
		case err != nil:
			return nil, err
		case s.GetMirror() == nil:
			others = append(others, t)
		case len(ids) == 1 || !slices.Contains(ids, t.record.GetId()):
		case named[s.GetId()]:
			return nil, usage("nothing was done: two replicas of the writable share %s are named", cmp.Or(s.GetName(), s.GetId())).next("name one; a second one goes with it")
		default:
			named[s.GetId()] = true
			questions = append(questions, c.leavingText(t.ref)+a.outvotedText(ctx, s))
		}
	}
	for _, question := range questions {
		if err := a.Confirm(ctx, c.Yes, "%s", command.PrintableLines(question)); err != nil {
			return nil, err
		}
	}
	return others, nil
}

func (c *replicaDelete) leavingText(ref string) string {
	text := "This deletes replica " + ref + " and a second one, and leaves the share unprotected.\n" +
		"The oldest other replica that was asked for stays; the third, which came unasked, goes."
	if c.Force {
		text += "\nWith --force a replica that works stays in preference, even if it is behind: the share may lose writes that only the lost hosts have." +
			"\nThe data of both deleted replicas are kept aside."
	}
	return text
}

// leavingWith returns the ids of the replicas that leave a writable share together with r, whose
// deletion has begun. It names them, and the replica that stays. before is the share before that.
func (a *app) leavingWith(ctx context.Context, before *tarnv1.Share, r *tarnv1.Replica) ([]string, error) {
	if !slices.Contains(members(before), r.GetId()) {
		return nil, nil
	}
	s, err := a.share(ctx, before.GetId())
	if err != nil {
		return nil, err
	}
	stays := inSlots(s, slotComplete)
	second := without(without(members(before), stays...), r.GetId())
	return second, cmp.Or(a.noteEach(ctx, s.GetId(), second, "replica %s is deleted as well, since a writable share has one replica or three"),
		a.noteEach(ctx, s.GetId(), stays, "replica %s stays"))
}

// checkNoMembers refuses to forget a lost host's replica of a writable share, since that would delete
// a working replica with it.
func (c *hostRemove) checkNoMembers(ctx context.Context, a *app, replicas []*tarnv1.Replica) error {
	for _, r := range replicas {
		s, err := a.share(ctx, r.GetShareId())
		if err != nil {
			return err
		}
		if slices.Contains(members(s), r.GetId()) {
			return fail(exitRefused, "host %s is down, and has a replica of the writable share %s", c.Host, cmp.Or(s.GetName(), s.GetId())).
				next("`tarn host replace %s --to HOST` makes it anew; `tarn replica delete %s --force --wait` leaves the share with one replica", c.Host, r.GetId())
		}
	}
	return nil
}

// outvotedText returns a line for each replica of a writable share that has outvoted files, each after a line break.
func (a *app) outvotedText(ctx context.Context, s *tarnv1.Share) (text string) {
	all, _ := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: s.GetId()}) // the deletion reports a failure
	for _, r := range all {
		if n := r.GetObserved().GetOutvotedFiles(); n > 0 {
			text += fmt.Sprintf("\nOnly the replica on %s has the %s in its directory outvoted.", display.PlaceAmong(r, all), command.Plural(int(n), "file"))
		}
	}
	return text
}
