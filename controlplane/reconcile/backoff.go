package reconcile

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"time"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// Bounds of the backoff before a command that had no effect is proposed again.
const (
	firstRest = time.Second
	longRest  = time.Minute
)

// memory rate-limits repeated commands. If the state machine refuses a command, Step returns it again
// in every round, which would flood the log.
type memory struct {
	asked  map[string]asked
	tidied time.Time
}

type asked struct {
	rest  time.Duration
	again time.Time
	seen  time.Time
}

// due returns the commands to propose now. A repeated command is held back with exponential backoff.
func (m *memory) due(commands []*raftv1.Command, now time.Time) []*raftv1.Command {
	if m.asked == nil {
		m.asked = make(map[string]asked)
	}
	var out []*raftv1.Command
	for _, cmd := range commands {
		key := subject(cmd)
		a := m.asked[key]
		if now.Sub(a.seen) > longRest {
			a = asked{}
		}
		if now.Before(a.again) {
			a.seen = now
			m.asked[key] = a
			continue
		}
		a.rest = min(max(firstRest, 2*a.rest), longRest)
		a.again, a.seen = now.Add(a.rest), now
		m.asked[key] = a
		out = append(out, cmd)
	}
	if now.Sub(m.tidied) > longRest {
		m.tidied = now
		maps.DeleteFunc(m.asked, func(_ string, a asked) bool { return now.Sub(a.seen) > longRest })
	}
	return out
}

// forget clears the backoff of commands that did not reach the log.
func (m *memory) forget(commands []*raftv1.Command) {
	for _, cmd := range commands {
		delete(m.asked, subject(cmd))
	}
}

// subject returns a key that is equal for all attempts of a command. It leaves out timestamps and
// freshly generated ids.
func subject(cmd *raftv1.Command) string {
	switch v := cmd.GetVerb().(type) {
	case *raftv1.Command_Transitions:
		return "transitions " + fingerprint(v.Transitions)
	case *raftv1.Command_CreateReplica:
		r := v.CreateReplica.GetReplica()
		return fmt.Sprintf("create replica of share %s on host %s pool %s", r.GetShareId(), r.GetHostId(), r.GetPool())
	case *raftv1.Command_PromoteReplica:
		p := v.PromoteReplica
		return fmt.Sprintf("promote replica %s epoch %d, prepare %v, last resort %v", p.GetId(), p.GetExpectedEpoch(), p.GetCatchUp(), p.GetLastResort())
	case *raftv1.Command_BeginPromotion:
		return fmt.Sprintf("begin promotion %s of share %s", v.BeginPromotion.GetOpId(), v.BeginPromotion.GetShareId())
	case *raftv1.Command_DeleteReplica:
		return fmt.Sprintf("delete replica %s revision %d", v.DeleteReplica.GetId(), v.DeleteReplica.GetExpectedRevision())
	}
	plain := proto.CloneOf(cmd)
	plain.ProposedAt = nil
	return fmt.Sprintf("%T %s", cmd.GetVerb(), sum(plain))
}

func fingerprint(t *raftv1.Transitions) string {
	plain := proto.CloneOf(t)
	for _, m := range plain.GetMessages() {
		m.Id, m.CreatedAt, m.ExpiresAt = "", nil, nil
	}
	for _, r := range plain.GetReplicas() {
		r.BehindSince = nil
		for _, e := range r.GetExportLocations() {
			e.Id = ""
		}
	}
	return sum(plain)
}

func sum(m proto.Message) string {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return err.Error()
	}
	h := sha256.Sum256(b)
	return fmt.Sprintf("%x", h[:8])
}
