package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/controlplane/workflow"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

type hostFailover struct {
	hostArg
	failoverFlags
}

// failoverFlags are the flags of the failover of a host or a zone.
type failoverFlags struct {
	Yes              bool           `help:"Do not ask for confirmation. Without a terminal, nothing is taken over unless --yes and --reason are given."`
	Reason           string         `help:"Reason, which is recorded in the audit log and in each loss report." placeholder:"WHY"`
	MaxLoss          *time.Duration `help:"Skip shares whose best replica lagged by more than this when the host stopped responding." placeholder:"DURATION"`
	Newest           bool           `help:"Each member of a tree goes on from its own newest state, and not from the last instant of all. A database may then not start."`
	AttestHostIsDown bool           `help:"Attest that you have made sure that each lost host is off. This is recorded in the audit log."`
	DryRun           bool           `help:"Print the plan for each share, and change nothing."`
	Timeout          time.Duration  `help:"How long to wait until the shares are served again." default:"10m"`
}

// lostPlace is a host or a zone, and the method that fails it over.
type lostPlace struct {
	noun, name string
	call       func(context.Context, *tarnv1.FailOverHostRequest) (*tarnv1.FailOverHostResponse, error)
}

func (c *hostFailover) Run(ctx context.Context, a *app, api *client.Client) error {
	if h, _ := api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: c.Host}); h.GetCapabilities()["writable_replication"] == "true" {
		fmt.Fprintln(a.stderr, "writable shares are left out: one with three replicas goes on by itself while two work, and one with a single replica waits for its host")
	}
	err := c.failOver(ctx, a, lostPlace{"host", c.Host, api.Hosts.FailOverHost})
	if c.DryRun && connect.CodeOf(err) == connect.CodeFailedPrecondition { // it is refused, as the command would be
		if alive, _ := api.Hosts.PreviewFailover(ctx, &tarnv1.PreviewFailoverRequest{Id: c.Host}); alive != nil && !alive.GetSilent() {
			return cmp.Or((&failoverPlan{lost: alive}).print(a, false), err)
		}
	}
	return err
}

// failOver fails over every share that a lost host or zone served. The remaining shares are derived from the
// cluster's state, so a second run resumes an interrupted one.
func (c *failoverFlags) failOver(ctx context.Context, a *app, at lostPlace) error {
	plan, err := c.plan(ctx, a, at)
	if err == nil && !c.DryRun && at.noun == "zone" {
		err = workflow.CheckZoneIsLost(plan.lost)
	}
	if err != nil {
		return err
	}
	if err := plan.print(a, c.AttestHostIsDown); err != nil {
		return err
	}
	if err := workflow.CheckStopped(plan.lost, c.AttestHostIsDown); err != nil && len(plan.going) > 0 {
		return fail(exitRefused, "%w", err).next("switch it off, then `%s --reason WHY --attest-host-is-down`", c.again(plan))
	}
	if c.DryRun {
		return plan.wouldStay()
	}
	if len(plan.going) > 0 {
		if err := c.requireConsent(ctx, a, plan); err != nil {
			return err
		}
		end := time.Now().Add(c.Timeout)
		if err := c.takeOver(ctx, a, plan); err != nil {
			return err
		}
		if err := awaitServing(ctx, a, max(time.Second, time.Until(end).Round(time.Second)), plan.moved()); err != nil {
			return errors.Join(err, plan.staying("not taken over", plan.lost.GetShares()))
		}
	}
	return plan.summarize(a)
}

// plan asks for the plan. The hosts of a zone fall silent one by one, so it waits until each has either reported or is silent.
func (c *failoverFlags) plan(ctx context.Context, a *app, at lostPlace) (*failoverPlan, error) {
	req, began := &tarnv1.FailOverHostRequest{Id: at.name, DryRun: true, Newest: c.Newest}, time.Now()
	if c.MaxLoss != nil {
		req.MaxLoss = durationpb.New(*c.MaxLoss)
	}
	answer, err := at.call(ctx, req)
	if answer.GetPlan().GetUnheardFor() != nil {
		err = a.await(ctx, waitFlags{Timeout: c.Timeout}, "zone "+at.name, func(ctx context.Context) (p progress, err error) {
			waited := time.Since(began)
			answer, err = at.call(ctx, req)
			return progress{done: answer.GetPlan().GetUnheardFor().AsDuration() < waited, text: "waits for a sign of its hosts", fraction: -1}, err
		})
	}
	p := &failoverPlan{lostPlace: at, lost: answer.GetPlan(), going: answer.GetConsents(), stays: map[string]string{}}
	for _, s := range p.lost.GetShares() {
		p.stays[s.GetShareId()] = s.GetObstacle()
	}
	p.name = cmp.Or(p.lost.GetHostName(), at.name)
	return p, err
}

// again returns the command without its consent.
func (c *failoverFlags) again(p *failoverPlan) string {
	text := "tarn " + p.noun + " failover " + shellWord(p.name)
	if c.MaxLoss != nil {
		text += " --max-loss " + c.MaxLoss.String()
	}
	if c.Newest {
		text += " --newest"
	}
	return text
}

// failoverPlan is the plan that is printed, and to which the user consents.
type failoverPlan struct {
	lostPlace
	lost *tarnv1.PreviewFailoverResponse
	// going has the consent for each share that has a replica which can take over.
	going []*tarnv1.FailoverConsent
	// stays maps a share's id to the reason why it was skipped, or to the error of its promotion.
	stays map[string]string
}

var shareFailoverView = view[*tarnv1.ShareFailover]{
	id: (*tarnv1.ShareFailover).GetShareId,
	list: []column[*tarnv1.ShareFailover]{
		{"SHARE", truncated((*tarnv1.ShareFailover).GetShareName)},
		{"PROJECT", (*tarnv1.ShareFailover).GetProjectId},
		{"GOES TO", func(s *tarnv1.ShareFailover) string {
			if s.GetObstacle() != "" {
				return "stays"
			}
			return s.GetHostName() + " (" + s.GetAvailabilityZone() + ")"
		}},
		{"LOSES AT MOST", func(s *tarnv1.ShareFailover) string {
			if s.GetObstacle() != "" {
				return failoverLoss(s)
			}
			return cmp.Or(failoverLoss(s), "unknown")
		}},
		{"WHY", func(s *tarnv1.ShareFailover) string {
			if s.GetOpId() != "" && s.GetObstacle() == "" {
				return "is under way"
			}
			return command.LocalTimes(s.GetObstacle())
		}},
	},
}

// failoverLoss describes the most that a forced promotion loses, or returns "" if that is not known.
func failoverLoss[F interface {
	GetBehind() *durationpb.Duration
	GetLoss() *tarnv1.LossReport
}](f F) string {
	return command.LocalTimes(display.FailoverLoss(f.GetBehind(), f.GetLoss()))
}

func (p *failoverPlan) print(a *app, attested bool) error {
	name := workflow.Place(p.lost)
	if !p.lost.GetSilent() {
		fmt.Fprintf(a.stderr, "%s is alive, and serves %s. If it were lost now:\n", name, command.Plural(len(p.lost.GetShares()), "share"))
		return shareFailoverView.printList(a, a.stdout, p.lost.GetShares())
	}
	a.warnOfLife(p.lost.GetSignsOfLife()...)
	if pools, since := p.lost.GetLostPools(), command.ShortDuration(p.lost.GetSilentFor().AsDuration()); len(pools) > 0 {
		fmt.Fprintf(a.stderr, "pool %s of %s has been gone or suspended for %s", strings.Join(pools, " and "), name, since)
	} else {
		fmt.Fprintf(a.stderr, "%s has not been heard of for %s", name, since)
	}
	if len(p.lost.GetShares()) == 0 {
		fmt.Fprintln(a.stderr, ", and serves no share")
		return shareFailoverView.printMachineList(a, nil)
	}
	if len(p.going) == 0 {
		fmt.Fprintf(a.stderr, ", and nothing can take its %s over\n", command.Plural(len(p.lost.GetShares()), "share"))
		return shareFailoverView.printList(a, a.stdout, p.lost.GetShares())
	}
	fmt.Fprintf(a.stderr, ". Force takes over %d of its %s %s; writes accepted since the last contact are lost as well.\n",
		len(p.going), command.Plural(len(p.lost.GetShares()), "share"), takeoverTime(p.lost, attested))
	if slices.ContainsFunc(p.lost.GetShares(), func(s *tarnv1.ShareFailover) bool { return s.GetLoss().GetOneInstant() }) {
		fmt.Fprintln(a.stderr, "The slowest member of a tree decides its instant. With --newest each member goes on from its own newest state instead.")
	}
	return shareFailoverView.printList(a, a.stdout, p.lost.GetShares())
}

// proofForecast says when a lost owner is proven to have stopped.
type proofForecast interface {
	GetMissingProof() tarnv1.MissingProof
	GetTakeoverIn() *durationpb.Duration
}

func takeoverTime(lost proofForecast, attested bool) string {
	switch lost.GetMissingProof() {
	case tarnv1.MissingProof_MISSING_PROOF_ATTESTATION:
		if attested {
			return "on your word that it is off"
		}
		return "when somebody has made sure that it is off"
	case tarnv1.MissingProof_MISSING_PROOF_STONITH:
		return "when the configured command has switched it off"
	}
	return "in about " + lost.GetTakeoverIn().AsDuration().Round(time.Second).String()
}

// printMachineList prints a list in JSON or YAML format only. In table format the caller has already
// reported that the list is empty.
func (v view[T]) printMachineList(a *app, items []T) error {
	if a.Output == "table" {
		return nil
	}
	return v.printList(a, a.stdout, items)
}

// requireConsent returns an error unless the user agrees to the printed plan and gives a reason.
// Unlike other commands it requires --yes in scripts, because the lost writes cannot be recovered by
// repeating a command.
func (c *failoverFlags) requireConsent(ctx context.Context, a *app, p *failoverPlan) error {
	person := a.WillAsk(false)
	if person && c.Reason == "" {
		var err error
		if c.Reason, err = a.Ask(ctx, "Why, for the audit log and the loss reports: "); err != nil {
			return err
		}
	}
	if c.Reason == "" || !c.Yes && !person {
		return fail(exitRefused, "nothing was done yet").next("`%s --yes --reason WHY` takes the shares over", c.again(p))
	}
	return a.Confirm(ctx, c.Yes, "This takes %s over and loses what is printed above.", command.Plural(len(p.going), "share"))
}

// consentsPerCall limits the promotions of one FailOverHost call, so that it ends before its timeout.
const consentsPerCall = 256

// takeOver starts the promotions of the plan and waits until none of them is running.
func (c *failoverFlags) takeOver(ctx context.Context, a *app, p *failoverPlan) error {
	a.SetPending("the shares that were begun are taken over all the same", "`"+c.again(p)+"` goes on with what is left")
	for consents := range slices.Chunk(p.going, consentsPerCall) {
		answer, err := p.call(ctx, &tarnv1.FailOverHostRequest{
			Id: cmp.Or(p.lost.GetHostId(), p.lost.GetZone()), Consents: consents, Reason: c.Reason, AttestHostIsDown: c.AttestHostIsDown, Newest: c.Newest,
		})
		if err != nil {
			return err
		}
		maps.Copy(p.stays, answer.GetRefusals())
	}
	return a.await(ctx, waitFlags{Timeout: c.Timeout}, "failover of "+p.name, func(ctx context.Context) (progress, error) {
		lost, err := a.api.Hosts.PreviewFailover(ctx, &tarnv1.PreviewFailoverRequest{Id: p.lost.GetHostId(), Zone: p.lost.GetZone()})
		if err != nil {
			return progress{}, err
		}
		if len(p.lost.GetLostPools()) > 0 && len(lost.GetLostPools()) == 0 { // the pool is back, so the preview lists all shares of the host
			lost.Shares = slices.DeleteFunc(lost.GetShares(), func(s *tarnv1.ShareFailover) bool { return !slices.ContainsFunc(p.lost.GetShares(), sameShare(s)) })
			lost.LostPools = p.lost.GetLostPools()
		}
		p.lost = lost
		return p.progress(), nil
	})
}

func sameShare(a *tarnv1.ShareFailover) func(*tarnv1.ShareFailover) bool {
	return func(b *tarnv1.ShareFailover) bool { return a.GetShareId() == b.GetShareId() }
}

// remaining returns the planned shares whose active replica is still on the lost host.
func (p *failoverPlan) remaining() []*tarnv1.ShareFailover {
	there := make(map[string]*tarnv1.ShareFailover)
	for _, s := range p.lost.GetShares() {
		there[s.GetShareId()] = s
	}
	var out []*tarnv1.ShareFailover
	for _, s := range p.going {
		if now := there[s.GetShareId()]; now != nil {
			out = append(out, now)
		}
	}
	return out
}

// moved returns the ids of the planned shares that have left the lost host.
func (p *failoverPlan) moved() (ids []string) {
	stays := map[string]bool{}
	for _, s := range p.lost.GetShares() {
		stays[s.GetShareId()] = true
	}
	for _, s := range p.going {
		if !stays[s.GetShareId()] {
			ids = append(ids, s.GetShareId())
		}
	}
	return ids
}

// progress reports how many shares have been taken over. It is done when no promotion is running, even
// if one ended without changing the owner.
func (p *failoverPlan) progress() progress {
	left := p.remaining()
	running := slices.DeleteFunc(slices.Clone(left), func(s *tarnv1.ShareFailover) bool { return s.GetOpId() == "" })
	over := len(p.going) - len(left)
	out := progress{
		done: len(running) == 0, fraction: float64(over) / float64(len(p.going)),
		text: fmt.Sprintf("%d of %s taken over", over, command.Plural(len(p.going), "share")),
	}
	if len(running) > 0 {
		out.text += "; " + command.Printable(running[0].GetShareName()) + " waits for " + running[0].GetWaitingFor()
	}
	return out
}

// summarize prints the outcome. It returns an error that lists the shares which were not taken over,
// if there are any.
func (p *failoverPlan) summarize(a *app) error {
	a.Pending = command.Pending{}
	switch {
	case len(p.lost.GetShares()) > 0:
		return p.staying("not taken over", p.lost.GetShares())
	case len(p.going) == 0:
	case len(p.lost.GetLostPools()) > 0:
		fmt.Fprintln(a.stderr, "the lost pool serves no share any more; writes that exist only there are kept as a divergent copy if it returns")
	default:
		fmt.Fprintf(a.stderr, "%s serves no share any more; writes that exist only there are kept as a divergent copy when it returns\n", workflow.Place(p.lost))
		fmt.Fprintf(a.stderr, "then `tarn %s failback %s` brings the shares back\n", p.noun, shellWord(p.name))
	}
	return nil
}

// wouldStay returns the error of a dry run in which some shares have an obstacle, or nil.
func (p *failoverPlan) wouldStay() error {
	blocked := slices.DeleteFunc(p.lost.GetShares(), func(s *tarnv1.ShareFailover) bool { return s.GetObstacle() == "" })
	return p.staying("would not be taken over", blocked)
}

// staying returns an error that names the shares with the reason why each stays, or nil if there are none.
func (p *failoverPlan) staying(verdict string, shares []*tarnv1.ShareFailover) error {
	var lines []string
	for _, s := range shares {
		why := cmp.Or(p.stays[s.GetShareId()], s.GetObstacle(),
			"its promotion ended without a change; `tarn message list --resource "+s.GetReplicaId()+"` says why")
		lines = append(lines, "  "+command.Printable(truncated((*tarnv1.ShareFailover).GetShareName)(s))+": "+command.Printable(why))
	}
	if len(lines) == 0 {
		return nil
	}
	refusal := fail(exitRefused, "%s of %s %s:\n%s", command.Plural(len(lines), "share"), workflow.Place(p.lost), verdict, strings.Join(lines, "\n"))
	if !p.lost.GetSilent() && p.noun == "zone" {
		return refusal.next("`tarn replica create SHARE --zone ZONE --wait` gives a share a copy in another zone")
	}
	return refusal.next("the same command tries again; what stays is served again when the host is back")
}
