package agent

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"slices"
	"time"

	"tarn/internal/durable"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// pledgedFile, in the data directory, lists the copies whose last pledge is newer than their data. The next agent knows from
// it that their owners may have taken writes which the leader has not heard of.
const pledgedFile = "pledged"

// loadPledged reads pledgedFile. Without one, any of the saved copies may have pledged.
func (p *pledger) loadPledged(file string, saved func() []*tarnv1.Assignment) {
	var ids []string
	if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &ids) != nil {
		for _, as := range saved() {
			if as.GetPledge() != nil && as.GetRole() == tarnv1.Role_ROLE_SECONDARY {
				ids = append(ids, as.GetReplicaId())
			}
		}
	}
	for _, id := range ids {
		p.last[id] = pledge{at: p.started}
	}
}

// keepPledged keeps pledgedFile up to date until ctx ends. It writes when an outage of the leader begins, and after it.
func (p *pledger) keepPledged(ctx context.Context, file string, assignments func() []*tarnv1.Assignment, log *slog.Logger) error {
	written, failing := []byte(nil), false
	for range loop.Ticks(ctx, time.Second) {
		text, _ := json.Marshal(p.dropOvertaken(assignments)) // strings always encode
		if slices.Equal(text, written) {
			continue
		}
		err := durable.Replace(file, text)
		if err == nil {
			written = text
		} else if !failing {
			log.Warn("after a restart of the agent, a failover could state too short a loss", "err", err)
		}
		failing = err != nil
	}
	return nil
}

// dropOvertaken forgets the pledges that have ended, and are older than the data of their copy and of its members. It returns
// the copies of the others.
func (p *pledger) dropOvertaken(assignments func() []*tarnv1.Assignment) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.last) == 0 {
		return []string{}
	}
	overtaken := map[string]bool{}
	for _, as := range assignments() {
		id := as.GetReplicaId()
		if as.GetGroupReplicaId() != "" {
			id = as.GetGroupReplicaId()
		}
		last, r := p.last[id], p.replicas.report(as.GetReplicaId())
		newer := r.GetWritable() || r.GetLag() != nil && r.GetLag().AsDuration() < time.Since(last.at)
		others, seen := overtaken[id]
		overtaken[id] = (others || !seen) && newer && time.Now().After(last.until)
	}
	maps.DeleteFunc(p.last, func(id string, _ pledge) bool { return overtaken[id] })
	return slices.Sorted(maps.Keys(p.last))
}
