package replicate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/agent/home"
	"tarn/agent/naming"
	"tarn/agent/place"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// The datasets of a share group have a worker each. Workers do not know each other: one that depends on
// another's dataset tries, and waits.

// TreeOf returns the id of the share group of a dataset in place, or "".
func TreeOf(d zfs.Dataset) string { return d.Local(naming.MarkTree) }

// Excluded reports whether a dataset's property keeps it out of share groups.
func Excluded(d zfs.Dataset) bool { return IsOn(d.User[naming.Exclude].Value) }

// IsOn reports whether a value of the property Exclude means yes.
func IsOn(value string) bool {
	return slices.Contains([]string{"on", "true", "yes", "1"}, strings.ToLower(value))
}

// WasFenced reports whether a dataset is read-only and not mounted only because of a fence.
func WasFenced(d zfs.Dataset) bool { return d.Local(naming.MarkFenced) != "" }

// WasOwner reports whether a dataset's marks say that it was last the active replica.
func WasOwner(d zfs.Dataset) bool {
	return marksOf(d).role == rolePrimary || marksOf(d).role == roleFenced
}

func (s *state) inTree() bool { return s.inPlace() && s.a.GetGroupId() != "" }

func (s *state) isMember() bool { return s.inTree() && s.a.GetMemberName() != "" }

// exportPatience is how long after its mount a dataset of a tree is kept from clients while others are not
// mounted yet. Clients would write into the directories below those.
const exportPatience = 30 * time.Second

func (w *Worker) awaitTreeForExport(ctx context.Context) error {
	if len(w.s.a.GetExports().GetRules()) == 0 || time.Since(w.s.mountedAt) > exportPatience {
		return nil
	}
	return w.home().AwaitMounts(ctx)
}

// mustMove reports whether the copy of a member has yet to repeat a rename.
func (s *state) mustMove() bool {
	wanted := s.a.GetWantedDataset()
	return wanted != "" && wanted != s.l.place && !s.unclaimed() && !s.open() && !s.pulling
}

func (w *Worker) moveInTree(ctx context.Context) error {
	return w.cfg.Places.Do(ctx, place.Move, place.Place{Replica: w.l.replica, Dataset: w.s.a.GetWantedDataset()})
}

// checkNoMembersBelow keeps a former member from being put aside for good together with other replicas.
func (w *Worker) checkNoMembersBelow(ctx context.Context) error {
	if !w.s.inTree() || !w.s.a.GetSetAside() {
		return nil
	}
	list, err := w.cfg.Engine.Datasets(ctx, w.l.place)
	for _, d := range list {
		if id := PlacedBy(d, w.l.root()); id != "" && id != w.l.replica && w.cfg.Assigned(id) != "" {
			return fmt.Errorf("%w: it waits until %s has been renamed or put aside", home.ErrWaits, d.Name)
		}
	}
	return err
}

// surveyed is a survey of a tree, with the epoch in which it was made.
type surveyed struct {
	survey *tarnv1.TreeSurvey
	epoch  uint64
}

// SeeTree gives the worker of a group's share a survey for its reports.
func (w *Worker) SeeTree(survey *tarnv1.TreeSurvey, epoch uint64) {
	w.tree.Store(&surveyed{survey, epoch})
	w.poke()
}

// survey returns the survey of the present epoch, or nil.
func (w *Worker) survey() *tarnv1.TreeSurvey {
	if seen := w.tree.Load(); seen != nil && seen.epoch == w.s.a.GetEpoch() {
		return seen.survey
	}
	return nil
}

// treeReport returns the error report for the datasets of a tree that are neither copied nor excluded, or nil.
func (w *Worker) treeReport() *tarnv1.ReplicaError {
	all := w.survey().GetObstacles()
	if len(all) == 0 || w.s.a.GetRole() != tarnv1.Role_ROLE_ACTIVE {
		return nil
	}
	text := all[0]
	if len(all) > 1 {
		text += fmt.Sprintf(" (the first of %d such datasets)", len(all))
	}
	return &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, Retrying: true, Message: text}
}
