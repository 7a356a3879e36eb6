package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/replicate"
	"tarn/agent/workers"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// pausePatience is how long exports may take to end. The kernel needs up to 40 s after a burst of changes.
const pausePatience = time.Minute

// exportPauses keeps replicas unexported for as long as a connection of `tarn pause-exports` is open. Safe for concurrent use.
type exportPauses struct {
	layout   conf.Layout
	replicas *workers.Set
	// wholeTrees means that any export of a tree may keep its other datasets busy, as with NFS-Ganesha.
	wholeTrees bool

	mu     sync.Mutex
	counts map[string]int // by replica
}

func (p *exportPauses) holds(replicaID string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.counts[replicaID] > 0
}

// without takes the paused replicas out of the leases. An export that waits for paused members then gives up at once.
func (p *exportPauses) without(leases leaseEnd) leaseEnd {
	return func(replicaID string) (time.Duration, bool) {
		end, held := leases(replicaID)
		return end, held && !p.holds(replicaID)
	}
}

// serve closes a connection to conf.ViewSocket, after the pause that it may ask for.
func (p *exportPauses) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close() //nolint:errcheck // the caller sees a failure
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var req hostparts.PauseRequest
	if json.NewDecoder(io.LimitReader(conn, 4096)).Decode(&req) != nil || conn.SetDeadline(time.Time{}) != nil {
		return
	}
	stages, inShare := p.around(p.replicas.Assignments(), req.Dataset)
	answer := hostparts.PauseAnswer{InShare: inShare}
	// A member without clients has an export that keeps those around it out. That ends last, and returns first.
	for _, ids := range stages {
		p.change(ids, 1)
		defer func() {
			p.change(ids, -1)
			p.await(ctx, ids, replicate.NotPaused)
		}()
		if answer.Datasets, answer.Exported = answer.Datasets+len(ids), p.await(ctx, ids, replicate.Paused); answer.Exported != "" {
			break
		}
	}
	if json.NewEncoder(conn).Encode(answer) == nil {
		_, _ = io.Copy(io.Discard, conn) // any end of the connection ends the pause
	}
}

// around returns the active replicas in place whose exports keep a dataset busy: first those with clients, then the others.
// It adds those through which clients enter them, where a client would find the directory underneath, and keep that.
// inShare is false if there is none at, below or above it.
func (p *exportPauses) around(all []*tarnv1.Assignment, dataset string) (stages [2][]string, inShare bool) {
	served := slices.DeleteFunc(all, func(as *tarnv1.Assignment) bool {
		return p.layout.Place(as) == "" || as.GetRole() != tarnv1.Role_ROLE_ACTIVE || as.GetBackup() != tarnv1.BackupPart_BACKUP_PART_UNSPECIFIED
	})
	isBelow := func(as *tarnv1.Assignment) bool { return strings.HasPrefix(p.layout.Place(as)+"/", dataset+"/") }
	trees := map[string]bool{}
	for _, as := range served {
		if isBelow(as) || strings.HasPrefix(dataset, p.layout.Place(as)+"/") {
			trees[cmp.Or(as.GetGroupId(), as.GetShareId())] = true
		}
	}
	below := slices.DeleteFunc(slices.Clone(served), func(as *tarnv1.Assignment) bool { return !isBelow(as) })
	isEntrance := func(as *tarnv1.Assignment) bool {
		return slices.ContainsFunc(below, func(inner *tarnv1.Assignment) bool { return encloses(as, inner) })
	}
	for _, as := range served {
		keepsBusy := isBelow(as) || p.wholeTrees && trees[cmp.Or(as.GetGroupId(), as.GetShareId())]
		switch {
		case !keepsBusy && !isEntrance(as):
		case hasClients(as.GetExports()):
			stages[0] = append(stages[0], as.GetReplicaId())
		default:
			stages[1] = append(stages[1], as.GetReplicaId())
		}
	}
	return stages, len(trees) > 0
}

func (p *exportPauses) change(ids []string, by int) {
	p.mu.Lock()
	for _, id := range ids {
		if p.counts[id] += by; p.counts[id] == 0 {
			delete(p.counts, id)
		}
	}
	p.mu.Unlock()
	for _, id := range ids {
		if w := p.replicas.Worker(id); w != nil {
			w.Look()
		}
	}
}

// await returns "" once the replicas are at a stage, or else the dataset of one that is not after pausePatience.
func (p *exportPauses) await(ctx context.Context, ids []string, stage replicate.PauseStage) string {
	ctx, cancel := context.WithTimeout(ctx, pausePatience)
	defer cancel()
	for {
		i := slices.IndexFunc(ids, func(id string) bool {
			w := p.replicas.Worker(id)
			heldByAnother := stage == replicate.NotPaused && p.holds(id)
			return w != nil && w.PauseStage() != stage && !heldByAnother
		})
		if i < 0 {
			return ""
		}
		if loop.Sleep(ctx, 20*time.Millisecond) != nil {
			return p.layout.Place(p.replicas.Assignment(ids[i]))
		}
	}
}
