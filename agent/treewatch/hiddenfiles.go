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
	last := t.hidden[group.GetReplicaId()]
	if !t.hasMountedMember(in) || group.GetPreparingOpId() != "" || time.Since(last.at) < hiddenEvery {
		return last.found
	}
	err := t.places.Do(ctx, inplace.CheckHidden, inplace.Place{Dataset: group.GetPool(), Tree: group.GetGroupId()})
	if why, hidden := errors.AsType[inplace.Refusal](err); hidden || err == nil {
		last.found = strings.ToValidUTF8(string(why), "?")
	}
	last.at = time.Now()
	t.hidden[group.GetReplicaId()] = last
	return last.found
}

func (t *Trees) hasMountedMember(in treediff.Input) bool {
	for id := range in.Members {
		if t.workers.Report(id).GetMountpoint() != "" {
			return true
		}
	}
	return false
}
