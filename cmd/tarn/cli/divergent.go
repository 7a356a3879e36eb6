package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

type replicaDivergent struct {
	List  divergentList  `cmd:"" help:"List divergent copies: data that were set aside when the histories of replicas forked."`
	Show  divergentShow  `cmd:"" help:"Show a divergent copy, its snapshots, and how to read it on its host."`
	Purge divergentPurge `cmd:"" help:"Destroy a divergent copy, or all those of a share or group, permanently; operators only."`
}

var copyView = view[*tarnv1.DivergentCopy]{
	id: func(c *tarnv1.DivergentCopy) string { return guidText(c.GetGuid()) },
	list: []column[*tarnv1.DivergentCopy]{
		{"GUID", func(c *tarnv1.DivergentCopy) string { return guidText(c.GetGuid()) }},
		{"SHARE", (*tarnv1.DivergentCopy).GetShareId},
		{"USED", func(c *tarnv1.DivergentCopy) string { return bytesText(c.GetUsedBytes()) }},
		{"SINCE", func(c *tarnv1.DivergentCopy) string { return stampText(c.GetCreatedAt()) }},
		{"HOST", (*tarnv1.DivergentCopy).GetHost},
		{"STATE", sentence(copyStateText)},
		{"WAS", (*tarnv1.DivergentCopy).GetFormerDataset},
		{"REASON", func(c *tarnv1.DivergentCopy) string { return enumText(c.GetReason()) }},
	},
}

func copyStateText(c *tarnv1.DivergentCopy) string {
	state := "kept"
	if c.GetOrphaned() {
		state = "kept, its replica is gone"
	}
	if c.GetPurge() != nil {
		state = "being purged"
		if c.GetPurge().GetError() != "" {
			state += ": " + c.GetPurge().GetError()
		}
	}
	return state
}

type divergentList struct {
	Of  string `arg:"" optional:"" help:"Share (name or id) or replica (id, SHARE/ZONE or SHARE/HOST). Defaults to the whole project."`
	All bool   `help:"Include all projects and the copies of deleted replicas; operators only."`
	watchFlags
}

func (c *divergentList) Run(ctx context.Context, a *app, api *client.Client) error {
	reqs, err := c.requests(ctx, a)
	if err != nil {
		return err
	}
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		found, err := firstCopies(ctx, api, reqs)
		if err != nil {
			return err
		}
		if len(found.GetSilentHosts()) > 0 && c.All {
			fmt.Fprintf(a.stderr, "not told yet what they have of replicas that are gone: %s\n", strings.Join(found.GetSilentHosts(), ", "))
		}
		return copyView.printList(a, w, found.GetDivergentCopies())
	})
}

// firstCopies sends the requests in order and returns the first response that lists copies, or else an
// empty response. It returns an error only if every request fails.
func firstCopies(ctx context.Context, api *client.Client, reqs []*tarnv1.ListDivergentCopiesRequest) (found *tarnv1.ListDivergentCopiesResponse, err error) {
	for _, req := range reqs {
		next, failed := api.Replicas.ListDivergentCopies(ctx, req)
		switch {
		case failed == nil && len(next.GetDivergentCopies()) > 0:
			return next, nil
		case failed == nil:
			found, err = next, nil
		case found == nil:
			err = failed
		}
	}
	return found, err
}

// requests returns the requests for firstCopies. There are two for a UUID, which may identify a
// replica or a share.
func (c *divergentList) requests(ctx context.Context, a *app) ([]*tarnv1.ListDivergentCopiesRequest, error) {
	if id, ok := asID(c.Of); ok {
		return []*tarnv1.ListDivergentCopiesRequest{{ReplicaId: id, AllProjects: c.All}, {ShareId: id, AllProjects: c.All}}, nil
	}
	req := &tarnv1.ListDivergentCopiesRequest{AllProjects: c.All}
	var err error
	switch {
	case c.Of == "":
	case strings.Contains(c.Of, "/"):
		req.ReplicaId, err = a.replicaID(ctx, c.Of)
		if command.ExitCode(err) == exitNotFound {
			req.ShareId, err = a.shareID(ctx, c.Of) // a share's name may contain a slash
		}
	default:
		req.ShareId, err = a.shareID(ctx, c.Of)
	}
	return []*tarnv1.ListDivergentCopiesRequest{req}, err
}

// copyArgs are the arguments that identify one divergent copy.
type copyArgs struct {
	Copy string `arg:"" help:"GUID of the divergent copy, from tarn replica divergent list. purge also takes a share or group."`
	Host string `help:"Name or id of the host. Needed if two hosts have a copy with this GUID." placeholder:"HOST"`
}

func (c *copyArgs) resolve(ctx context.Context, a *app) (guid uint64, hostID string, err error) {
	guid, err = strconv.ParseUint(c.Copy, 10, 64)
	if err != nil || guid == 0 {
		return 0, "", usage("%q is no GUID", c.Copy).next("`tarn replica divergent list` shows them")
	}
	if c.Host != "" {
		hostID, err = a.hostID(ctx, c.Host)
	}
	return guid, hostID, err
}

type divergentShow struct {
	copyArgs
	maxWaitFlags
}

var copyDetailView = view[*tarnv1.DivergentDetail]{
	id: func(d *tarnv1.DivergentDetail) string { return guidText(d.GetCopy().GetGuid()) },
	detail: []column[*tarnv1.DivergentDetail]{
		{"GUID", func(d *tarnv1.DivergentDetail) string { return guidText(d.GetCopy().GetGuid()) }},
		{"Share", func(d *tarnv1.DivergentDetail) string { return d.GetCopy().GetShareId() }},
		{"Replica", func(d *tarnv1.DivergentDetail) string { return d.GetCopy().GetReplicaId() }},
		{"State", func(d *tarnv1.DivergentDetail) string { return copyStateText(d.GetCopy()) }},
		{"Put aside", func(d *tarnv1.DivergentDetail) string { return stampText(d.GetCopy().GetCreatedAt()) }},
		{"Used by it alone", func(d *tarnv1.DivergentDetail) string { return bytesText(d.GetCopy().GetUsedBytes()) }},
		{"Host", func(d *tarnv1.DivergentDetail) string { return d.GetCopy().GetHost() }},
		{"Dataset", func(d *tarnv1.DivergentDetail) string { return d.GetCopy().GetDataset() }},
		{"Was", func(d *tarnv1.DivergentDetail) string { return d.GetCopy().GetFormerDataset() }},
		{"Reason", func(d *tarnv1.DivergentDetail) string { return enumText(d.GetCopy().GetReason()) }},
		{"Parted from", baseText},
		{"Keeps", (*tarnv1.DivergentDetail).GetOrigin},
		{"Snapshots", copySnapshotsText},
		{"Reading it", func(d *tarnv1.DivergentDetail) string { return strings.Join(d.GetReading(), "\n") }},
	},
}

func baseText(d *tarnv1.DivergentDetail) string {
	if d.GetCopy().GetBaseGuid() == 0 {
		return "nothing in common with the share's history, or not known"
	}
	return "snapshot " + guidText(d.GetCopy().GetBaseGuid())
}

func copySnapshotsText(d *tarnv1.DivergentDetail) string {
	var lines []string
	if n := int(d.GetTotal()) - len(d.GetSnapshots()); n > 0 {
		lines = append(lines, fmt.Sprintf("(%d older ones)", n))
	}
	for _, s := range d.GetSnapshots() {
		line := fmt.Sprintf("%s  %s  %s", stampText(s.GetCreatedAt()), guidText(s.GetGuid()), s.GetName())
		if len(s.GetHolds()) > 0 {
			line += "  held " + strings.Join(s.GetHolds(), ", ")
		}
		if len(s.GetClones()) > 0 {
			line += "  origin of " + strings.Join(s.GetClones(), ", ")
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

func (c *divergentShow) Run(ctx context.Context, a *app, api *client.Client) error {
	guid, hostID, err := c.resolve(ctx, a)
	if err != nil {
		return err
	}
	d, err := api.Replicas.GetDivergentCopy(ctx, &tarnv1.GetDivergentCopyRequest{Guid: guid, HostId: hostID, MaxWait: c.wait()})
	if len(d.GetReading()) > 0 && a.isWritable(ctx, d.GetCopy().GetShareId()) {
		d.Reading = append(d.Reading, "the share is writable, so its files are in the subdirectory brick/; leave out brick/.glusterfs")
	}
	return copyDetailView.printAnswer(a, d, err)
}

type divergentPurge struct {
	copyArgs
	maxWaitFlags
	waitFlags
	Reason string `required:"" help:"Reason for destroying the data. It is recorded with the request."`
	Revert uint64 `help:"With a share or group: only the copies of the revert that began this epoch." placeholder:"EPOCH"`
	Yes    bool   `help:"Do not ask for confirmation."`
}

func (c *divergentPurge) Run(ctx context.Context, a *app, api *client.Client) error {
	if strings.Trim(c.Copy, "0123456789") != "" {
		if s, err := a.share(ctx, c.Copy); err == nil {
			return c.purgeAll(ctx, a, s)
		}
	}
	guid, hostID, err := c.resolve(ctx, a)
	if err != nil {
		return err
	}
	if c.Revert != 0 {
		return usage("--revert needs a share or group, not a GUID").next("`tarn share list` shows their names")
	}
	d, err := api.Replicas.GetDivergentCopy(ctx, &tarnv1.GetDivergentCopyRequest{Guid: guid, HostId: hostID, MaxWait: c.wait()})
	if connect.CodeOf(err) == connect.CodeDeadlineExceeded && c.Yes {
		fmt.Fprintf(a.stderr, "what is in the copy is not known now: %s\n", command.ErrorText(err))
	} else if err != nil {
		return err
	} else if err := c.confirm(ctx, a, d); err != nil {
		return err
	}
	found, err := api.Replicas.PurgeDivergentCopy(ctx, &tarnv1.PurgeDivergentCopyRequest{Guid: guid, HostId: hostID, Reason: c.Reason})
	if err != nil {
		return err
	}
	if a.printHolds(ctx, found); c.Wait {
		return c.awaitPurged(ctx, a, found)
	}
	return copyView.printDone(a, found, "divergent copy "+c.Copy+" is being purged")
}

// purgesAtOnce is how many orders purgeAll leaves with the hosts; a host takes 64.
const purgesAtOnce = 32

// purgeAll destroys the divergent copies of a share, or of a group with its present and former members.
func (c *divergentPurge) purgeAll(ctx context.Context, a *app, s *tarnv1.Share) error {
	found, err := a.api.Replicas.ListDivergentCopies(ctx, &tarnv1.ListDivergentCopiesRequest{ShareId: s.GetId()})
	hostID, unknown := optionalID(ctx, c.Host, func(ctx context.Context, ref string) (*tarnv1.Host, error) {
		return a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: ref})
	})
	all := slices.DeleteFunc(found.GetDivergentCopies(), func(d *tarnv1.DivergentCopy) bool { return hostID != "" && d.GetHostId() != hostID })
	if err = cmp.Or(err, unknown); err != nil {
		return err
	}
	none := "no divergent copy"
	if c.Revert != 0 {
		none += " of that revert"
		if all, err = a.copiesOfRevert(ctx, s, c.Revert, all); err != nil {
			return err
		}
	}
	if len(all) == 0 {
		fmt.Fprintf(a.stderr, "%s has %s\n", c.Copy, none)
		return nil
	}
	if err := c.confirmAll(ctx, a, all); err != nil {
		return err
	}
	a.printHolds(ctx, all...)
	for part := range slices.Chunk(all, purgesAtOnce) {
		for _, d := range part {
			if _, err := a.api.Replicas.PurgeDivergentCopy(ctx, &tarnv1.PurgeDivergentCopyRequest{Guid: d.GetGuid(), HostId: d.GetHostId(), Reason: c.Reason}); err != nil {
				return err
			}
		}
		for i := 0; i < len(part) && (c.Wait || len(all) > purgesAtOnce); i++ {
			if err := c.awaitPurged(ctx, a, part[i]); err != nil {
				return err
			}
		}
	}
	if !c.Wait && len(all) <= purgesAtOnce {
		a.PrintResult(s.GetId(), "the hosts are purging the divergent copies of %s", c.Copy)
	}
	return nil
}

// confirmAll prints the copies and, without --yes, has the user type the share's name again.
func (c *divergentPurge) confirmAll(ctx context.Context, a *app, all []*tarnv1.DivergentCopy) error {
	fmt.Fprintln(a.stderr, "This destroys these datasets for good, with all that was written in them and is nowhere else:")
	a.printSpans(ctx, all, a.keptStates(ctx, cmp.Or(all[0].GetGroupId(), all[0].GetShareId())))
	if c.Yes {
		return nil
	}
	fmt.Fprintf(a.stderr, "Type %s to go on: ", c.Copy)
	answer, err := a.ReadLine(ctx)
	if err == nil && strings.TrimSpace(answer) != c.Copy {
		return usage("nothing was purged").next("type the name when asked, or give --yes")
	}
	return err
}

// confirm prints the data that the purge destroys and, without --yes, has the user type the copy's
// GUID.
func (c *divergentPurge) confirm(ctx context.Context, a *app, d *tarnv1.DivergentDetail) error {
	fmt.Fprintf(a.stderr, "This destroys %s on %s for good: %d snapshots with all that was written in them and is nowhere else, %s.\n",
		d.GetCopy().GetDataset(), d.GetCopy().GetHost(), d.GetTotal(), bytesText(d.GetCopy().GetUsedBytes()))
	for _, s := range d.GetSnapshots() {
		fmt.Fprintf(a.stderr, "  %s  %s  %s\n", stampText(s.GetCreatedAt()), guidText(s.GetGuid()), command.Printable(s.GetName()))
	}
	fmt.Fprintf(a.stderr, "It has %s.\n", spanOf(d, a.keptStates(ctx, d.GetCopy().GetShareId())))
	if c.Yes {
		return nil
	}
	fmt.Fprint(a.stderr, "Type the GUID to go on: ")
	answer, err := a.ReadLine(ctx)
	if err != nil {
		return err
	}
	if strings.TrimSpace(answer) != guidText(d.GetCopy().GetGuid()) {
		return usage("nothing was purged").next("type the GUID when asked, or give --yes")
	}
	return nil
}

// awaitPurged waits until the host has confirmed that the copy is destroyed.
func (c *divergentPurge) awaitPurged(ctx context.Context, a *app, purged *tarnv1.DivergentCopy) error {
	a.SetPending("the copy is destroyed all the same", "`tarn replica divergent list --all` shows when it is gone")
	err := a.await(ctx, c.waitFlags, "purge", func(ctx context.Context) (progress, error) {
		found, err := a.api.Replicas.ListDivergentCopies(ctx, &tarnv1.ListDivergentCopiesRequest{AllProjects: true})
		if err != nil {
			return progress{}, err
		}
		for _, d := range found.GetDivergentCopies() {
			if d.GetGuid() == purged.GetGuid() && d.GetHostId() == purged.GetHostId() {
				return progress{text: copyStateText(d), fraction: -1}, nil
			}
		}
		// Only the host knows the copies of a deleted replica. While the host has not reported, an
		// empty list proves nothing.
		host := hostpool.Host(purged.GetHost())
		if silent := found.GetSilentHosts(); slices.Contains(silent, host) || host == "" && len(silent) > 0 {
			return progress{text: "not told yet what they have: " + strings.Join(silent, ", "), fraction: -1}, nil
		}
		return progress{done: true, text: "nothing of it is left", fraction: 1}, nil
	})
	if err != nil {
		return err
	}
	a.PrintResult(guidText(purged.GetGuid()), "purged %s", guidText(purged.GetGuid()))
	return nil
}
