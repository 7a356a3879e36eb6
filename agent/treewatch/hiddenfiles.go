package treewatch

import (
	"context"
	"errors"
	"strings"
	"time"

	"tarn/agent/inplace"
	"tarn/agent/treediff"
	tarnv1 "tarn/proto/tarn/v1"
)

// hiddenEvery is the pause between two searches of a tree for files that its mounts hide.
const hiddenEvery = time.Minute

// hiddenSearch is the last search of a tree.
type hiddenSearch struct {
	at    time.Time
	found string
}

// hiddenFiles returns TreeSurvey.hidden_files. The last result stands if a search fails, and during a promotion.
func (t *Trees) hiddenFiles(ctx context.Context, group *tarnv1.Assignment, in treediff.Input) string {
	last, member := t.hidden[group.GetReplicaId()], t.mountedMember(in)
	if member == "" || group.GetPreparingOpId() != "" || time.Since(last.at) < hiddenEvery {
		return last.found
	}
	// Without a claimed replica, an older helper would answer with a Refusal.
	err := t.places.Do(ctx, inplace.CheckHidden, inplace.Place{Replica: member, Dataset: group.GetPool(), Tree: group.GetGroupId()})
	if why, hidden := errors.AsType[inplace.Refusal](err); hidden || err == nil {
		last.found = strings.ToValidUTF8(string(why), "?")
	}
	last.at = time.Now()
	t.hidden[group.GetReplicaId()] = last
	return last.found
}

// mountedMember returns the replica of any mounted member, or "".
func (t *Trees) mountedMember(in treediff.Input) string {
	for id := range in.Members {
		if t.workers.Report(id).GetMountpoint() != "" {
			return id
		}
	}
	return ""
}
