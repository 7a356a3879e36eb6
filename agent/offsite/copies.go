package offsite

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/internal/asof"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Copy is a dataset with states of a share.
type Copy struct {
	zfs.Dataset
	ShareID, ShareName string
	// Divergent means that it has states from before a revert or a failover, which the share has left behind.
	Divergent bool
	// Backup is the file of the newest backup that knows the replica, or "".
	Backup string
	// States are the snapshots, oldest first.
	States zfs.History
	// Label describes the share, and may be nil. Left is Entry.Left.
	Label *tarnv1.CopyLabel
	Left  time.Time
	// Moment is the newest time of which all copies of its group on its pool have the state, or zero.
	Moment time.Time

	entry *Entry
	// below is the space that the datasets below it use.
	below int64
	// repeats counts the last States that another tool has taken without a change.
	repeats int
}

// Pool returns the name of the copy's pool.
func (c Copy) Pool() string {
	pool, _, _ := strings.Cut(c.Name, "/")
	return pool
}

// Group returns the id of the group that the copy's share belongs to, or "".
func (c Copy) Group() string { return cmp.Or(c.Label.GetGroupId(), inventory.TreeOf(c.Dataset)) }

// StateAt returns the newest state at or before a time, or the zero value.
func (c Copy) StateAt(at time.Time) zfs.Version { return c.StateFor(asof.Query{At: at}) }

// StateFor returns the state that a query selects, or the zero value.
func (c Copy) StateFor(q asof.Query) zfs.Version {
	if i := q.Pick(naming.States(c.States, "")); i >= 0 {
		return c.States[i]
	}
	return zfs.Version{}
}

func (c Copy) journal() asof.Journal {
	_, journal := asof.Parse(c.Local(naming.MarkStays))
	return journal
}

// Source describes the source of a backup's copy. It returns nil for other copies.
func (c Copy) Source() *tarnv1.RecordedDataset {
	if inventory.KindOf(c.Dataset) != inplace.Inert {
		return nil
	}
	r := properties.ParseRecorded(c.Local(zfs.PropRecorded))
	return &tarnv1.RecordedDataset{Name: r.Name, Volume: c.Volume, KeyRoot: r.KeyRoot, KeyFormat: r.KeyFormat, Properties: r.Values}
}

// Copies returns the copies on all pools by their shares' names, and the base datasets of the pools that are away.
func (l Local) Copies(ctx context.Context) (all []Copy, away []string, err error) {
	comparing, cancel := context.WithTimeout(ctx, comparingTime)
	defer cancel()
	for _, root := range l.Roots {
		list, err := l.Engine.Datasets(ctx, root)
		if errors.Is(err, zfs.ErrNotExist) || errors.Is(err, zfs.ErrPoolUnavailable) {
			away = append(away, root)
			continue
		}
		versions, unlisted := l.Engine.VersionsBelow(ctx, root)
		if err = cmp.Or(err, unlisted); err != nil {
			return nil, nil, err
		}
		var here []Copy
		below := map[string]int64{}
		for _, d := range list {
			below[path.Dir(d.Name)] += d.Used
		}
		for _, d := range list {
			if c := l.describe(d, versions[d.Name]); c.ShareID != "" && len(c.States) > 0 {
				c.below, c.repeats = below[d.Name], l.repeatsAtEnd(comparing, c.States)
				here = append(here, c)
			}
		}
		all = append(all, withMoments(here)...)
	}
	slices.SortStableFunc(all, func(a, b Copy) int { return cmp.Compare(a.ShareName, b.ShareName) })
	return all, away, nil
}

// repeatsAtEnd counts the last snapshots that are another tool's, and have the files of the one before. That tool may run on
// this host, so their times do not tell the age of the files.
func (l Local) repeatsAtEnd(ctx context.Context, states zfs.History) (n int) {
	for i := len(states) - 1; i > 0 && naming.IsForeign(states[i].Name) && !naming.IsMarked(states[i].Name); i-- {
		if change, err := l.Engine.Compare(ctx, states[i-1], states[i]); err != nil || change > zfs.ChangeBookkeeping {
			break
		}
		n++
	}
	return n
}

// comparingTime limits the search for such snapshots in all copies. The later ones then have the time of their last snapshot.
const comparingTime = 10 * time.Second

func (l Local) describe(d zfs.Dataset, versions zfs.History) Copy {
	share, replica := inventory.Owner(d)
	e := cmp.Or(l.Replicas[replica], &Entry{})
	c := Copy{Dataset: d, ShareID: share, ShareName: cmp.Or(e.ShareName, share), Divergent: inventory.CopyOf(d) != nil, States: versions.Snapshots(), Label: e.label(), Left: e.Left, entry: e}
	if _, below, _ := strings.Cut(cmp.Or(d.Local(naming.MarkFormer), d.Name), "/"); e.ShareName == "" && d.Local(naming.MarkPlace) != "" {
		c.ShareName = below
	}
	if e.Backup != "" {
		c.Backup = BackupPath(l.Dir, e.Backup)
	}
	return c
}

// Message returns the copy as the answer to q has it. hold is the hold time.
func (c Copy) Message(q *tarnv1.CopiesQuestion, hold time.Duration) *tarnv1.StoredCopy {
	marks := inventory.UnknownOf(c.Dataset)
	m := &tarnv1.StoredCopy{
		Dataset: c.Name, Guid: uint64(c.GUID), ShareId: c.ShareID, ReplicaId: marks.GetReplicaId(), Epoch: marks.GetEpoch(), Encrypted: c.Encrypted,
		InheritsKey: c.InheritsPoolKey() || c.Encrypted && c.EncryptionRoot != c.Name && c.Origin == "",
		Divergent:   c.Divergent, Name: c.ShareName, Label: c.Label, UsedBytes: max(0, c.Used-c.below), States: int32(len(c.States)),
		NewestAt: timestamppb.New(c.States[len(c.States)-1-c.repeats].Creation),
		Keep:     c.entry.policy(), Recorded: c.Source(), GroupId: c.Group(), OldestAt: timestamppb.New(c.States[0].Creation),
		Stays: c.journal().Message(), DivergentReason: inventory.CopyOf(c.Dataset).GetReason(), DivergentAt: inventory.CopyOf(c.Dataset).GetCreatedAt(),
		Settings: extraspec.ParseOwn(c.Local(naming.MarkSettings)),
	}
	if q.GetAt() != nil {
		m.AtTime = goalOf(c.StateFor(asof.Query{At: q.GetAt().AsTime(), Consistent: q.GetConsistent()}))
	}
	if aside := inventory.CopyOf(c.Dataset); aside.GetReason() == tarnv1.DivergentReason_DIVERGENT_REASON_LEFT_GROUP {
		m.AsideAt, m.FormerDataset = aside.GetCreatedAt(), aside.GetFormerDataset()
		m.NewestAt = timestamppb.New(naming.Unsealed(c.States).Newest().Creation)
		if m.GetAtTime() != nil && m.GetAtTime().GetGuid() == uint64(c.States.Newest().GUID) {
			m.AtTime.TakenAt = m.GetNewestAt()
		}
	}
	if !c.Left.IsZero() {
		m.LeftAt, m.Former = timestamppb.New(c.Left), time.Since(c.Left) > hold
	}
	if state := c.StateAt(c.Moment); state.GUID != 0 {
		m.Moment, m.AtMoment = timestamppb.New(c.Moment), goalOf(state)
	}
	return m
}

// goalOf returns nil for the zero state.
func goalOf(state zfs.Version) *tarnv1.RecoveryGoal {
	if state.GUID == 0 {
		return nil
	}
	return &tarnv1.RecoveryGoal{Guid: uint64(state.GUID), TakenAt: timestamppb.New(state.Creation)}
}
