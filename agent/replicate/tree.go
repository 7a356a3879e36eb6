package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"tarn/agent/datasethome"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
)

// The datasets of a share group have a worker each. One that depends on another's dataset tries, and
// waits. Their Team keeps them in step during a promotion.

func (s *state) inTree() bool { return s.inPlace() && s.a.GetGroupId() != "" }

func (s *state) isMember() bool { return s.inTree() && s.a.GetMemberName() != "" }

// exportPatience is how long after the tree's last mount a dataset is kept from clients while others are not
// mounted yet. Clients would write into the directories below those.
const exportPatience = 30 * time.Second

func (w *Worker) awaitTreeForExport(ctx context.Context) error {
	if len(w.s.a.GetExports().GetRules()) == 0 || w.s.exposed() && !w.s.export.readOnly && !w.s.export.lapsed || min(time.Since(w.s.mountedAt), w.cfg.Team.sinceMount()) > exportPatience {
		return nil
	}
	// The members below it are paused until the leader knows that its revert is done, and those without a dataset wait for
	// its first report.
	if w.s.inTree() && (w.s.a.GetReverting() || w.last == nil) {
		w.report()
	}
	return w.awaitMounts(ctx)
}

// awaitMounts returns datasethome.ErrWaits while members of the tree are not mounted. Root's record also has the orphans in the
// tree, which stay unmounted.
func (w *Worker) awaitMounts(ctx context.Context) error {
	err := w.home().AwaitMounts(ctx)
	if errors.Is(err, datasethome.ErrWaits) && w.cfg.MembersMounted != nil && w.cfg.MembersMounted(w.s.a) {
		return nil
	}
	return err
}

// mustMove reports whether the copy of a member has yet to repeat a rename.
func (s *state) mustMove() bool {
	wanted := s.a.GetWantedDataset()
	return wanted != "" && wanted != s.l.place && !s.unclaimed() && !s.open() && !s.pulling && !s.poolLocked()
}

func (w *Worker) moveInTree(ctx context.Context) error {
	return w.cfg.Places.Do(ctx, inplace.Move, inplace.Place{Replica: w.l.replica, Dataset: w.s.a.GetWantedDataset()})
}

// restoreParents prepares the name of a member that has no dataset. Its parent may have been renamed without it, and a
// new claim creates the missing parents. They go when the member has repeated the rename.
func (w *Worker) restoreParents(ctx context.Context) error {
	if !w.s.isMember() {
		return nil
	}
	if lacks, err := w.lacksParent(ctx, w.l.place); !lacks {
		return err
	}
	return w.claim(ctx)
}

// checkNoMembersBelow keeps a former member from being put aside for good together with other replicas.
func (w *Worker) checkNoMembersBelow(ctx context.Context) error {
	if !w.s.inTree() || !w.s.a.GetSetAside() {
		return nil
	}
	list, err := w.cfg.Engine.Datasets(ctx, w.l.place)
	for _, d := range list {
		if id := inventory.PlacedBy(d, w.l.root()); id != "" && id != w.l.replica && w.cfg.Assigned(id) != "" {
			return fmt.Errorf("%w: it waits until %s has been renamed or put aside", datasethome.ErrWaits, d.Name)
		}
	}
	return err
}

// surveyed is a survey of a tree, with the epoch in which it was made.
type surveyed struct {
	survey *tarnv1.TreeSurvey
	epoch  uint64
	// preparing is the promotion that was being prepared, and since the end of the first survey for it.
	preparing string
	since     time.Time
}

// SeeTree gives the worker of a group's share a survey for its reports. preparing is the promotion that was being
// prepared when it began, or "".
func (w *Worker) SeeTree(survey *tarnv1.TreeSurvey, epoch uint64, preparing string) {
	next := &surveyed{survey, epoch, preparing, time.Now()}
	if last := w.tree.Load(); last != nil && last.preparing == preparing {
		next.since = last.since
	}
	w.tree.Store(next)
	w.poke()
}

// SeeOnlyMembers tells the worker of a group's copy whether all datasets of its tree were members or excluded in an epoch.
func (w *Worker) SeeOnlyMembers(only bool, epoch uint64) {
	if only {
		w.onlyMembersIn.Store(epoch)
	} else {
		w.onlyMembersIn.Store(0)
	}
	w.surveyedIn.Store(epoch)
	w.poke()
}

// cancelTime is how long the leader gets to cancel a promotion after a survey has found a change of the tree.
const cancelTime = 10 * time.Second

// awaitSurvey keeps the programs of a group running until a new survey has shown that its promotion can go on. A
// forced one is not cancelled, and goes on after cancelTime.
func (w *Worker) awaitSurvey() {
	op, seen := w.s.a.GetPreparingOpId(), cmp.Or(w.tree.Load(), &surveyed{})
	changed := len(seen.survey.GetObstacles())+len(seen.survey.GetFound())+len(seen.survey.GetRenamed())+len(seen.survey.GetDeparted()) > 0
	w.s.target.lingers = op != "" && w.s.a.GetTree() != nil && w.s.lease && w.s.mounted() &&
		(seen.preparing != op && time.Since(w.use.preparing) < time.Minute || changed && time.Since(seen.since) < cancelTime)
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
	if len(all) > 1 && len(all[0])+len(all[1]) < 1500 {
		text += "; " + all[1]
	}
	if len(all) > 2 || len(all) > 1 && text == all[0] {
		text += fmt.Sprintf(" (%d such datasets in all)", len(all))
	}
	return &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, Retrying: true, Message: text}
}
