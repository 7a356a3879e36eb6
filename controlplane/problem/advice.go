package problem

import (
	"cmp"
	"fmt"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Actions are the checks of the commands that problems advise. An error is the refusal that the command would get now.
type Actions interface {
	CreateReplica(*tarnv1.Share) error
	Mend(*tarnv1.Replica) error
	// Force checks a forced promotion.
	Force(replicaID string) error
	FailOver(*tarnv1.PreviewFailoverRequest) Failover
	// Answers reports whether a takeover is refused because the node of that server answers.
	Answers(node *tarnv1.ControlNode, server string) bool
}

// Failover is the result of the dry run of a host's or a zone's failover.
type Failover struct {
	// Accepted is false while the host reports, and if nothing can prove that it has stopped.
	Accepted, NeedsAttestation bool
	// Going and Staying count its shares. Obstacle is that of the first one that stays.
	Going, Staying int
	Obstacle       string
}

func (f Failover) helps() bool { return f.Accepted && f.Going > 0 }

// command returns the failover of a host or a zone with the flag that it needs.
func (f Failover) command(noun, name string) string {
	command := "tarn " + noun + " failover " + display.ShellWord(name)
	if f.NeedsAttestation {
		command += " --attest-host-is-down"
	}
	return command
}

// clause returns the advice to run a command that fails over, to follow "or".
func (f Failover) clause(command string) string {
	text := "run `" + command + "`"
	if f.NeedsAttestation {
		text = "make sure that it is off and " + text
	}
	if f.Staying > 0 {
		text += fmt.Sprintf(", which takes over %d of its %d shares", f.Going, f.Going+f.Staying)
	}
	return text
}

// failover returns the dry run for a host, which two problems need.
func (t *tally) failover(h *tarnv1.Host) Failover {
	f, known := t.failovers[h.GetId()]
	if !known && t.Leads {
		f = t.Actions.FailOver(&tarnv1.PreviewFailoverRequest{Id: h.GetId()})
		t.failovers[h.GetId()] = f
	}
	return f
}

const lostHostRunbook = "tarn runbook lost host"

// remedy returns the advice and the command that end an outage.
func (t *tally) remedy(o *outage) (advice, command string) {
	name := o.host.GetName()
	switch sign := t.signOfLife(o.host); {
	case o.host == nil:
		return "Ask the operator", "tarn share show " + o.first.GetId()
	case t.Refused[o.host.GetId()] != nil && isDown(o.host) && !t.View.Revoked(o.host.GetId()): // it is not off
		return "Its agent runs, and is refused: `tarn host show " + name + "` says why", "tarn host show " + name
	case o.why.GetCause() == tarnv1.ServingCause_SERVING_CAUSE_POOL_LOST:
		return t.remedyOfLostPool(o)
	case sign != nil:
		return display.SignOfLife(sign), "tarn doctor"
	case t.Actions.Answers(t.out.GetNode(), name):
		return "The server is not off, since its control-plane node answers. Run `" + startAgent + "` there", startAgent
	case o.host.GetEvacuated():
		return "Its evacuation was not complete: start it, or see `tarn runbook maintenance`", "tarn runbook maintenance"
	}
	return t.remedyOfSilentHost(o)
}

const startAgent = "systemctl start tarn-agent"

func (t *tally) remedyOfSilentHost(o *outage) (advice, command string) {
	switch f := t.failover(o.host); {
	case f.Staying > 0 && f.Going == 0:
		return "Nothing can take over: " + ended(f.Obstacle) + ". Start the host or its agent. If it is lost for good, see `" + lostHostRunbook + "`", lostHostRunbook
	case !f.helps():
		command = "tarn host show " + o.host.GetName()
		return "Check its agent and its network; see `" + command + "`", command
	case raftfsm.MayStand(o.first):
		command, f.NeedsAttestation = "tarn takeover --"+o.host.GetName()+"-is-off", true
		return "Start it or its agent, or " + f.clause(command), command
	default:
		command = f.command("host", o.host.GetName())
		return "Start its agent, or " + f.clause(command), command
	}
}

func (t *tally) remedyOfLostPool(o *outage) (advice, command string) {
	advice = "Repair or import the pool"
	if o.local != "" && t.Actions.Force(o.local) == nil { // a failover of the host takes no local copy
		command = "tarn promote " + o.local + " --force --reason 'its pool is lost'"
		advice += ", or run `" + command + "`"
	} else if f := t.failover(o.host); f.helps() {
		command = f.command("host", o.host.GetName())
		advice += ", or " + f.clause(command)
	} else {
		advice += "; if it is lost for good, see `" + lostHostRunbook + "`"
	}
	return advice + ". If the pool has another name now, run `tarn setup --reclaim NEW --was OLD` on the host", cmp.Or(command, lostHostRunbook)
}

// remedyOfDownHost returns the advice and the command for a host that may be lost for good.
func (t *tally) remedyOfDownHost(h *tarnv1.Host) (advice, command string) {
	f := t.failover(h)
	if t.Actions.Answers(t.out.GetNode(), h.GetName()) {
		return "Its control-plane node answers: run `" + startAgent + "` there", startAgent
	}
	if advice, command = "see `"+lostHostRunbook+"`", lostHostRunbook; f.Accepted && f.Staying == 0 {
		advice = "run `tarn host replace " + h.GetName() + " --to HOST`"
	}
	if f.Accepted && (f.Going > 0 || f.Staying == 0) {
		command = f.command("host", h.GetName()) + " --dry-run"
	}
	return "Start the agent. If the host is lost for good, " + advice, command
}

func (t *tally) remedyOfLostZone(z *lostZone) (advice, command string) {
	if len(z.shares[tarnv1.ProblemKind_PROBLEM_KIND_SHARE_NOT_SERVED]) == 0 {
		return "Start its hosts. When they are back, `tarn zone failback " + display.ShellWord(z.name) + "` returns its shares", "tarn zone list"
	}
	if f := t.Actions.FailOver(&tarnv1.PreviewFailoverRequest{Zone: z.name}); f.helps() {
		command = f.command("zone", z.name)
		return "Start its hosts, or " + f.clause(command), command
	}
	return "Nothing can take over now. Start its hosts, or see `tarn runbook lost zone`", "tarn runbook lost zone"
}

const noPlaceRunbook = "tarn runbook share-without-a-copy"

// remedyOfNoCopy returns the advice and the command for a share without any copy.
func (t *tally) remedyOfNoCopy(s *tarnv1.Share, owner *tarnv1.Replica) (advice, command string) {
	host, _ := t.View.Host(owner.GetHostId())
	switch {
	case isDown(host) || !raftfsm.Mirrored(s) && !raftfsm.CanBeCopied(owner): // a new copy would have no source
		command = "tarn share show " + s.GetId()
		return "It can get one only when it is available; see `" + command + "`", command
	case t.Actions.CreateReplica(s) != nil:
		return "A new one would be refused now; see `" + noPlaceRunbook + "`", noPlaceRunbook
	}
	command = "tarn replica create " + s.GetId() + " --wait"
	return "Run `" + command + "`", command
}
