package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type hostEvacuate struct {
	hostArg
	moveFlags
}

func (c *hostEvacuate) Run(ctx context.Context, a *app, api *client.Client) error {
	return c.move(ctx, a, evacuation(api, "host", c.Host), &tarnv1.MoveSharesRequest{HostId: c.Host})
}

type hostFailback struct {
	hostArg
	moveFlags
}

func (c *hostFailback) Run(ctx context.Context, a *app, api *client.Client) error {
	return c.move(ctx, a, failback(api, "host", c.Host), &tarnv1.MoveSharesRequest{HostId: c.Host})
}

type rebalanceCmd struct{ moveFlags }

func (c *rebalanceCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	return c.move(ctx, a, mover{
		call: api.Hosts.Rebalance, name: "rebalance", nothing: "the pools are as even as moving a copy can make them",
		effect: "Each copy is sent to its new pool before the old one is deleted. No active replica moves.", pending: "the moves that have begun go on",
	}, &tarnv1.MoveSharesRequest{})
}

// mover is one of the methods that move many shares, with the texts of its command.
type mover struct {
	call func(context.Context, *tarnv1.MoveSharesRequest) (*tarnv1.MoveSharesResponse, error)
	// name is for the progress. effect describes the moves, and nothing a plan without any.
	name, effect, nothing string
	// hosts follows the names of the hosts whose mark changes, and done is printed at the end.
	hosts, done string
	// pending is printed after an interruption.
	pending string
	// complete is true if the plan has to be empty afterwards.
	complete bool
}

const promotionsEffect = "Each share moves by a planned promotion: its writes pause for a moment, and nothing is lost."

const leaderGoesOn = "the leader goes on with the moves"

func evacuation(api *client.Client, noun, name string) mover {
	return mover{
		call: api.Hosts.Evacuate, name: "evacuation of " + name, effect: promotionsEffect, nothing: noun + " " + name + " serves no share", complete: true,
		hosts: "will get no new replicas, and no spares are made for the copies there", pending: leaderGoesOn,
		done: fmt.Sprintf("%s %s is evacuated; `tarn %[1]s failback %[3]s` ends that", noun, name, shellWord(name)),
	}
}

func failback(api *client.Client, noun, name string) mover {
	return mover{
		call: api.Hosts.FailBack, name: "failback to " + name, effect: promotionsEffect, nothing: "no share is away from " + noun + " " + name, complete: true,
		hosts: "will no longer be evacuated", done: noun + " " + name + " has all its shares back", pending: leaderGoesOn,
	}
}

type moveFlags struct {
	command.YesFlag
	DryRun  bool          `help:"Print the plan, and change nothing."`
	Timeout time.Duration `help:"How long to wait until all have moved." default:"24h"`
}

var moveView = view[*tarnv1.PlannedMove]{
	id: func(m *tarnv1.PlannedMove) string { return m.GetMove().GetShareId() },
	list: []column[*tarnv1.PlannedMove]{
		{"SHARE", truncated(moveName)},
		{"PROJECT", (*tarnv1.PlannedMove).GetProjectId},
		{"FROM", func(m *tarnv1.PlannedMove) string { return m.GetFrom() + " (" + m.GetFromZone() + ")" }},
		{"TO", func(m *tarnv1.PlannedMove) string {
			if m.GetTo() == "" {
				return "stays"
			}
			return m.GetTo() + " (" + m.GetToZone() + ")"
		}},
		{"NOTE", sentence(moveNote)},
	},
}

func moveName(m *tarnv1.PlannedMove) string {
	return cmp.Or(m.GetShareName(), m.GetMove().GetShareId())
}

func moveNote(m *tarnv1.PlannedMove) string {
	if m.GetLosesEncryption() && !isBlocked(m) {
		return strings.TrimSuffix("it is stored UNENCRYPTED there, although its data come from an encrypted pool; "+placeNote(m), "; ")
	}
	return placeNote(m)
}

func placeNote(m *tarnv1.PlannedMove) string {
	switch {
	case isBlocked(m):
		return m.GetDetail()
	case m.GetSharesZone():
		return "no other zone has room: two replicas will be in zone " + m.GetToZone()
	case m.GetState() == tarnv1.MoveState_MOVE_STATE_RUNNING:
		return "is under way"
	}
	return m.GetDetail()
}

// warnOfMoves names the moves that cost a share a zone or its encryption, where no table of all moves is printed.
func (a *app) warnOfMoves(moves []*tarnv1.PlannedMove) {
	for _, m := range moves {
		if m.GetSharesZone() || m.GetLosesEncryption() {
			fmt.Fprintf(a.stderr, "share %s: %s\n", command.Printable(moveName(m)), command.Printable(moveNote(m)))
		}
	}
}

func isBlocked(m *tarnv1.PlannedMove) bool {
	return m.GetState() == tarnv1.MoveState_MOVE_STATE_BLOCKED
}

func isPending(m *tarnv1.PlannedMove) bool {
	return !isBlocked(m) && m.GetState() != tarnv1.MoveState_MOVE_STATE_DONE
}

// move prints the plan, asks for confirmation, and carries the plan out. It can be repeated.
func (f *moveFlags) move(ctx context.Context, a *app, m mover, req *tarnv1.MoveSharesRequest) error {
	plan := func() (*tarnv1.MoveSharesResponse, error) {
		return m.call(ctx, &tarnv1.MoveSharesRequest{HostId: req.GetHostId(), Zone: req.GetZone(), DryRun: true})
	}
	planned, err := plan()
	if err != nil {
		return err
	}
	moves := planned.GetMoves()
	if err := m.print(a, planned); err != nil || f.DryRun {
		return cmp.Or(err, unmoved(moves, "would stay"))
	}
	pending := slices.DeleteFunc(slices.Clone(moves), isBlocked)
	if len(pending)+len(planned.GetHosts())+len(planned.GetStillEvacuated()) == 0 {
		return unmoved(moves, "did not move")
	}
	if err := a.Confirm(ctx, f.Yes || len(pending) == 0, "This moves %s.", command.Plural(len(pending), "share")); err != nil {
		return err
	}
	a.SetPending(m.pending, "the same command goes on with what is left")
	for part := range slices.Chunk(pending, movesPerCall) { // from then on the leader needs no terminal
		if _, err := m.advance(ctx, req, part); err != nil || !m.complete {
			break // the wait repeats the call
		}
	}
	if err := a.await(ctx, waitFlags{Timeout: f.Timeout}, m.name, func(ctx context.Context) (progress, error) { return m.advance(ctx, req, pending) }); err != nil {
		if left := slices.DeleteFunc(slices.Clone(moves), func(m *tarnv1.PlannedMove) bool { return !isPending(m) && !isBlocked(m) }); ctx.Err() == nil {
			fmt.Fprintf(a.stderr, "not moved yet:\n%s\n", moveLines(left))
		}
		return err
	}
	if err := unmoved(moves, "did not move"); err != nil {
		return err
	}
	if planned, err = plan(); err == nil && len(planned.GetStillEvacuated()) > 0 { // a host without shares may still be booting
		end := time.Now().Add(bootPatience)
		err = a.await(ctx, waitFlags{Timeout: f.Timeout}, m.name, func(context.Context) (_ progress, err error) {
			planned, err = plan()
			return progress{done: len(planned.GetStillEvacuated()) == 0 || time.Now().After(end), text: "waiting for the hosts to report"}, err
		})
	}
	if err != nil {
		return err
	}
	return m.finish(a, planned)
}

// finish ends the command, given a plan that was made after its moves.
func (m mover) finish(a *app, rest *tarnv1.MoveSharesResponse) error {
	if !m.complete {
		if n := len(rest.GetMoves()); n > 0 {
			fmt.Fprintf(a.stderr, "the same command would move %s more\n", command.Plural(n, "share"))
		}
		return nil
	}
	for _, late := range rest.GetMoves() {
		late.State, late.Detail = tarnv1.MoveState_MOVE_STATE_BLOCKED, cmp.Or(late.GetDetail(), "it came after the plan was made")
	}
	err := cmp.Or(unmoved(rest.GetMoves(), "did not move"), stillEvacuated(rest))
	if err == nil {
		fmt.Fprintln(a.stderr, m.done)
	}
	return err
}

// stillEvacuated returns an error that names the hosts whose evacuation a failback cannot end, or nil.
func stillEvacuated(plan *tarnv1.MoveSharesResponse) error {
	if hosts := plan.GetStillEvacuated(); len(hosts) > 0 {
		return fail(exitRefused, "a host that is down stays evacuated: %s", strings.Join(hosts, ", ")).next("start it; then repeat the command")
	}
	return nil
}

func (m mover) print(a *app, plan *tarnv1.MoveSharesResponse) error {
	if hosts := plan.GetHosts(); len(hosts) > 0 {
		fmt.Fprintln(a.stderr, strings.Join(hosts, ", "), m.hosts)
	}
	if hosts := plan.GetStillEvacuated(); len(hosts) > 0 {
		fmt.Fprintln(a.stderr, strings.Join(hosts, ", "), m.hosts, "when back")
	}
	if len(plan.GetMoves()) == 0 {
		fmt.Fprintln(a.stderr, m.nothing)
		return moveView.printMachineList(a, nil)
	}
	fmt.Fprintln(a.stderr, m.effect)
	return moveView.printList(a, a.stdout, plan.GetMoves())
}

// bootPatience is how long a failback waits for an evacuated host, as the leader does for a share.
const bootPatience = 10 * time.Minute

// movesPerCall is the limit of MoveSharesRequest.moves.
const movesPerCall = 256

// advance makes one call for the first moves that are not over, and stores their new states.
func (m mover) advance(ctx context.Context, req *tarnv1.MoveSharesRequest, all []*tarnv1.PlannedMove) (progress, error) {
	open := slices.DeleteFunc(slices.Clone(all), func(m *tarnv1.PlannedMove) bool { return !isPending(m) })
	req.Moves = nil
	for _, move := range open[:min(len(open), movesPerCall)] {
		req.Moves = append(req.Moves, move.GetMove())
	}
	if len(open) == 0 && len(all) > 0 { // a call without moves would begin a new plan
		return moved(all), nil
	}
	answer, err := m.call(ctx, req)
	for i, now := range answer.GetMoves()[:min(len(open), len(answer.GetMoves()))] {
		open[i].State, open[i].Detail = now.GetState(), now.GetDetail()
	}
	return moved(all), err
}

// moved returns the progress of a plan.
func moved(all []*tarnv1.PlannedMove) progress {
	open := slices.DeleteFunc(slices.Clone(all), func(m *tarnv1.PlannedMove) bool { return !isPending(m) })
	done := len(all) - len(open) - len(slices.DeleteFunc(slices.Clone(all), func(m *tarnv1.PlannedMove) bool { return !isBlocked(m) }))
	p := progress{done: len(open) == 0, text: fmt.Sprintf("%d of %s moved", done, command.Plural(len(all), "share")), fraction: float64(done) / float64(max(len(all), 1))}
	if len(open) > 0 && open[0].GetDetail() != "" {
		p.figures = "; " + command.Printable(moveName(open[0])+": "+open[0].GetDetail())
	}
	return p
}

// unmoved returns an error that names each blocked move, or nil if there is none.
func unmoved(all []*tarnv1.PlannedMove, verb string) error {
	blocked := slices.DeleteFunc(slices.Clone(all), func(m *tarnv1.PlannedMove) bool { return !isBlocked(m) })
	if len(blocked) == 0 {
		return nil
	}
	return fail(exitRefused, "%s %s:\n%s", command.Plural(len(blocked), "share"), verb, moveLines(blocked)).next("do what the lines above say; then repeat the command")
}

func moveLines(all []*tarnv1.PlannedMove) string {
	lines := make([]string, len(all))
	for i, m := range all {
		lines[i] = "  " + command.Printable(moveName(m)+": "+cmp.Or(m.GetDetail(), enumText(m.GetState())))
	}
	return strings.Join(lines, "\n")
}
