package treewatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"tarn/agent/conf"
	"tarn/agent/datasethome"
	"tarn/agent/export"
	"tarn/agent/hostparts"
	"tarn/agent/inventory"
	"tarn/agent/replicate"
	"tarn/agent/treediff"
	"tarn/agent/workers"
	"tarn/internal/asof"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// surveyEvery is the pause between two surveys of an unchanged group. It grows to surveyLatest, so that
	// slow listings take at most 1/surveyShare of the time.
	surveyEvery  = 10 * time.Second
	surveyLatest = 40 * time.Second
	surveyShare  = 10
	// surveyPause collects the changes of many members into one survey.
	surveyPause = 100 * time.Millisecond
	// lostAfter is how long the dataset of a member has to be missing to count as destroyed.
	lostAfter = 15 * time.Second
)

// Trees surveys the trees of the share groups that this host owns.
type Trees struct {
	layout  conf.Layout
	exports *export.KernelConfig
	log     *slog.Logger
	storage hostparts.Storage
	workers Replicas
	places  datasethome.Places
	poolOf  func(dataset string) *inventory.Pool
	wake    loop.Signal
	// The maps belong to Run.
	created treediff.CreationTimes
	last    map[string]lastSurvey // by the replica of the group's share
	walked  walks
	hidden  map[string]hiddenSearch // by the replica of the group's share
	missing map[string]time.Time    // since when, by the replica of the member
	// recovering has the groups that were being recovered at their last visit, by replica.
	recovering map[string]bool
}

// Replicas are the replicas with which the trees are compared. The worker of a group gets its survey.
type Replicas interface {
	workers.View
	Worker(replicaID string) *replicate.Worker
}

// Config connects the surveys to the rest of the agent.
type Config struct {
	Layout   conf.Layout
	Storage  hostparts.Storage
	Replicas Replicas
	Places   datasethome.Places
	PoolOf   func(dataset string) *inventory.Pool
	// Wake says that the assignments, or the report of a group's share, have changed.
	Wake loop.Signal
	// KernelExports is nil unless the kernel's NFS server serves the shares.
	KernelExports *export.KernelConfig
	Logger        *slog.Logger
}

// New starts nothing.
func New(c Config) *Trees {
	return &Trees{
		layout:     c.Layout,
		exports:    c.KernelExports,
		log:        c.Logger,
		storage:    c.Storage,
		workers:    c.Replicas,
		places:     c.Places,
		poolOf:     c.PoolOf,
		wake:       c.Wake,
		created:    treediff.CreationTimes{},
		last:       map[string]lastSurvey{},
		walked:     walks{},
		hidden:     map[string]hiddenSearch{},
		missing:    map[string]time.Time{},
		recovering: map[string]bool{},
	}
}

// Preview surveys a tree that is no group yet. It may be called during Run.
func (t *Trees) Preview(ctx context.Context, root string, container bool, q *tarnv1.ManageQuestion) (*tarnv1.TreeSurvey, error) {
	in := t.previewInput(root, container, q)
	in.HasFiles = walks{}.hasFiles(ctx, t.storage, in.Base)
	survey, _, err := t.lister(in.Root).Survey(ctx, in)
	return survey, err
}

// Candidates returns the future members of such a tree. It may be called during Run.
func (t *Trees) Candidates(ctx context.Context, root string, container bool, q *tarnv1.ManageQuestion) (treediff.Candidates, error) {
	return treediff.Lister{Pool: t.poolOf(root)}.Candidates(ctx, t.previewInput(root, container, q))
}

func (t *Trees) previewInput(root string, container bool, q *tarnv1.ManageQuestion) treediff.Input {
	in := t.input(root, &tarnv1.Tree{Exclude: q.GetTree().GetExclude(), Container: container})
	in.Backup, in.PoolKey = q.GetBackup(), q.GetPoolKey()
	return in
}

// lastSurvey says when a tree is to be surveyed again: at due, or as soon as its state differs.
type lastSurvey struct {
	state string
	due   time.Time
}

// Run surveys until ctx ends.
func (t *Trees) Run(ctx context.Context) error {
	for ticker := time.Tick(surveyEvery / 2); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker:
		case <-t.wake:
		}
		begun, all := time.Now(), t.workers.Assignments()
		maps.DeleteFunc(t.last, func(id string, _ lastSurvey) bool { return t.workers.Assignment(id) == nil })
		maps.DeleteFunc(t.missing, func(id string, _ time.Time) bool { return t.workers.Assignment(id) == nil })
		maps.DeleteFunc(t.hidden, func(id string, _ hiddenSearch) bool { return t.workers.Assignment(id) == nil })
		for _, as := range all {
			if t.tellUncopied(as, all); as.GetTree() == nil {
				continue
			}
			if err := t.visit(ctx, as, all); err != nil && ctx.Err() == nil {
				t.log.Warn("the datasets of a group could not be listed or prepared", "share", as.GetShareName(), "err", err)
			}
		}
		_ = loop.Sleep(ctx, max(surveyPause, time.Since(begun)))
	}
}

// visit surveys the tree of a group if that is due, and the group is served here or has just stopped.
func (t *Trees) visit(ctx context.Context, group *tarnv1.Assignment, all []*tarnv1.Assignment) error {
	id := group.GetReplicaId()
	worker, report := t.workers.Worker(id), t.workers.Report(id)
	// A recovery may end before the placeholders were furnished, and the first survey would then report them bare.
	if recovered := t.recovering[id]; group.GetRole() == tarnv1.Role_ROLE_SECONDARY || recovered {
		if delete(t.recovering, id); group.GetRecovering() {
			t.recovering[id] = true
		}
		return errors.Join(t.furnish(ctx, group, all), t.lookBack(ctx, group, all))
	}
	if worker == nil || group.GetGroupReverting() || !report.GetWritable() && report.GetDemoteAck() == nil {
		return nil
	}
	in, members := t.inputOf(group, all)
	begun, now := time.Now(), fmt.Sprintf("%p %d %s %s %s", worker, report.GetObservedEpoch(), report.GetDemoteAck().GetOpId(), group.GetPreparingOpId(), members)
	if last := t.last[id]; last.state == now && begun.Before(last.due) {
		return nil
	}
	if since := treediff.Arrival(group); since.GetEpoch() > 1 && !in.Backup {
		in.Predates = t.created.Before(ctx, t.storage, since.GetAt().GetSeconds())
	}
	var uncopied []zfs.Dataset
	containers := map[string]zfs.Dataset{}
	if !in.Backup { // the datasets of a backup stay as they are
		in.Uncopied, in.HasFiles = func(d zfs.Dataset) { uncopied = append(uncopied, d) }, t.walked.hasFiles(ctx, t.storage, in.Base)
		in.Exported, in.Container = t.foreignExports(), func(d zfs.Dataset) { containers[d.Name] = d }
	}
	lister := t.lister(in.Root)
	if t.last[id].state == now { // a routine survey shares a view that may be some seconds old
		lister.MaxAge = surveyEvery / 2
	} else if report.GetDemoteAck() != nil {
		lister.Listed = worker.TakeStoppedTree()
	}
	survey, unseen, err := lister.Survey(ctx, in)
	if errors.Is(err, zfs.ErrNotExist) && group.GetContainer() != "" {
		missing := "the root of the tree, " + in.Root + ", is missing, so changes below it are not followed: rename it back"
		worker.SeeTree(&tarnv1.TreeSurvey{Obstacles: []string{missing}}, report.GetObservedEpoch(), group.GetPreparingOpId())
	}
	t.last[id] = lastSurvey{now, begun.Add(min(max(surveyEvery, surveyShare*time.Since(begun)), surveyLatest))}
	if err != nil {
		return err
	}
	t.follow(in, survey, unseen)
	survey.OpId = report.GetDemoteAck().GetOpId()
	if len(survey.GetContainers()) > 0 {
		t.addProperties(ctx, in.Root, survey, containers)
	}
	if report.GetWritable() && !in.Backup {
		survey.HiddenFiles = t.hiddenFiles(ctx, group, in)
	}
	err = t.spare(ctx, group, uncopied) // before the survey lets a promotion go on
	worker.SeeTree(survey, report.GetObservedEpoch(), group.GetPreparingOpId())
	if report.GetWritable() {
		err = errors.Join(err, t.setQuotas(ctx, group, containers))
	}
	return errors.Join(err, t.tendExcluded(ctx, group, uncopied))
}

// tellUncopied gives the worker of a group's copy the stays of the members whose first transfer to its pool has not ended.
func (t *Trees) tellUncopied(group *tarnv1.Assignment, all []*tarnv1.Assignment) {
	if group.GetShareId() != group.GetGroupId() || group.GetRole() != tarnv1.Role_ROLE_SECONDARY {
		return
	}
	var stays asof.Journal
	for _, as := range all {
		beside := as.GetGroupId() == group.GetGroupId() && as.GetPool() == group.GetPool() && as != group && as.GetRole() == tarnv1.Role_ROLE_SECONDARY
		if beside && !as.GetEstablished() && t.workers.Report(as.GetReplicaId()).GetHeadGuid() == 0 {
			stays = append(stays, asof.JournalOf(as.GetStays())...)
		}
	}
	slices.SortStableFunc(stays, func(a, b asof.Stay) int { return cmp.Compare(a.ID, b.ID) })
	if worker := t.workers.Worker(group.GetReplicaId()); worker != nil {
		worker.SeeUncopied(stays.Abridged())
	}
}

// inputOf returns the input for a survey of a group, and a text that changes with its members.
func (t *Trees) inputOf(group *tarnv1.Assignment, all []*tarnv1.Assignment) (treediff.Input, string) {
	in := t.input(cmp.Or(group.GetContainer(), group.GetDataset()), group.GetTree())
	in.Backup, in.PoolKey = inventory.AssignedKind(group) != "", group.GetPoolKey()
	var state []string
	for _, as := range all {
		if as.GetGroupId() == group.GetGroupId() && as.GetMemberName() != "" && as.GetPool() == group.GetPool() {
			in.Members[as.GetReplicaId()] = treediff.Member{Assignment: as, Lost: t.isLost(as.GetReplicaId())}
			state = append(state, fmt.Sprint(as.GetReplicaId(), as.GetMemberName(), as.GetDataset(), as.GetRole() == tarnv1.Role_ROLE_RELEASING))
		}
	}
	slices.Sort(state)
	return in, strings.Join(state, " ")
}

// lookBack surveys the tree of a former owner once. A dataset in it that is no member has data that no replica has.
func (t *Trees) lookBack(ctx context.Context, group *tarnv1.Assignment, all []*tarnv1.Assignment) error {
	id, worker := group.GetReplicaId(), t.workers.Worker(group.GetReplicaId())
	if worker == nil || group.GetRole() != tarnv1.Role_ROLE_SECONDARY || treediff.Arrival(group) == nil {
		return nil
	}
	if worker.AwaitsTurn() || t.workers.Report(id).GetDemoteAck() != nil { // clients still wait for the new owner
		return nil
	}
	in, members := t.inputOf(group, all)
	now := fmt.Sprintf("%p %d %s", worker, group.GetEpoch(), members)
	if t.last[id].state == now {
		return nil
	}
	namesake := false // the new owner has a member with the name of a dataset that never was copied
	in.Unmarked = func(zfs.Dataset) { namesake = true }
	survey, unseen, err := t.lister(in.Root).Survey(ctx, in)
	if err != nil {
		return err
	}
	if len(unseen) == 0 && !namesake { // a member whose first copy has yet to arrive is an obstacle until then
		t.last[id] = lastSurvey{state: now}
	}
	worker.SeeOnlyMembers(!namesake && survey.GetFoundCount() == 0 && len(survey.GetObstacles()) == 0, group.GetEpoch())
	return nil
}

// isLost reports whether both the surveys and its worker have missed the dataset of a member for long enough.
func (t *Trees) isLost(replicaID string) bool {
	since, missing := t.missing[replicaID]
	code := t.workers.Report(replicaID).GetError().GetCode()
	return missing && time.Since(since) >= lostAfter && slices.Contains([]tarnv1.ReplicaErrorCode{
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_NOT_MANAGEABLE,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PERMISSION_DENIED, // another dataset has its name
	}, code)
}

// follow records which members are missing, and makes the workers of those and of renamed ones look again.
func (t *Trees) follow(in treediff.Input, survey *tarnv1.TreeSurvey, unseen []string) {
	for id, m := range in.Members {
		_, missing := slices.BinarySearch(unseen, id)
		if !missing {
			delete(t.missing, id)
		} else if t.missing[id].IsZero() {
			t.missing[id] = time.Now()
		}
		name := cmp.Or(survey.GetRenamed()[m.Assignment.GetShareId()], m.Assignment.GetMemberName())
		if worker := t.workers.Worker(id); worker != nil && (missing || m.Assignment.GetDataset() != in.Root+"/"+name) {
			worker.Look()
		}
	}
}

func (t *Trees) input(root string, settings *tarnv1.Tree) treediff.Input {
	pool, _, _ := strings.Cut(root, "/")
	return treediff.Input{
		Root: root, Base: t.layout.Root(pool), Tree: settings, Members: map[string]treediff.Member{},
		Assigned: func(id string) bool { return t.workers.Assignment(id) != nil },
	}
}

// lister lists a tree anew.
func (t *Trees) lister(root string) treediff.Lister {
	return treediff.Lister{Pool: t.poolOf(root), Others: t.others}
}

// others returns treediff.Input.Others. It is read after the listing, so that it has each replica whose dataset is listed.
func (t *Trees) others(in treediff.Input) map[string]string {
	names := map[string]string{}
	for _, as := range t.workers.Assignments() {
		if _, member := in.Members[as.GetReplicaId()]; !member {
			names[cmp.Or(as.GetContainer(), as.GetDataset())] = as.GetShareId()
		}
	}
	return names
}
