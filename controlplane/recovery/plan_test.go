package recovery_test

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/observe"
	"tarn/controlplane/recovery"
	"tarn/internal/testenv"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// start is the hour 0 of a disk.
var start = time.Now().Add(-1000 * time.Hour).Truncate(time.Second)

func hour(n int) *timestamppb.Timestamp {
	return timestamppb.New(start.Add(time.Duration(n) * time.Hour))
}

// dataset is a dataset of the tree "data", with the hours of its states and of those that are marked.
type dataset struct {
	name           string
	states, marked []int
	// destroyed is the hour at which its copy was put aside, or 0.
	destroyed int
}

func idOf(name string) string { return uuid.NewSHA1(uuid.NameSpaceOID, []byte(name)).String() }

func (d dataset) guid(state int) uint64 {
	return uint64(uuid.MustParse(idOf(d.name)).ID())<<16 + uint64(state) + 1
}

// stateFor returns the hour of the state that a request with a time asks for, or -1.
func (d dataset) stateFor(req *tarnv1.RecoverSharesRequest) int {
	found, among := -1, d.states
	if req.GetConsistent() {
		among = d.marked
	}
	for _, state := range among {
		if req.GetAt() != nil && !hour(state).AsTime().After(req.GetAt().AsTime()) {
			found = state
		}
	}
	return found
}

// stored returns the dataset's copy as its host lists it: that of a backup, or with a label that of a share.
func (d dataset) stored(req *tarnv1.RecoverSharesRequest, labelled bool) *tarnv1.StoredCopy {
	c := &tarnv1.StoredCopy{
		Dataset: "tank/" + d.name, Guid: d.guid(9999), ShareId: idOf(d.name), ReplicaId: idOf("copy of " + d.name), GroupId: idOf("data"), Name: d.name, UsedBytes: 10,
		States: int32(len(d.states)), OldestAt: hour(d.states[0]), NewestAt: hour(slices.Max(d.states)), Recorded: &tarnv1.RecordedDataset{Name: d.name},
	}
	if labelled {
		c.Recorded, c.Label = nil, &tarnv1.CopyLabel{Name: d.name, GroupId: idOf("data"), InPlace: true, Dataset: d.name}
		if _, c.Label.MemberName, _ = strings.Cut(d.name, "/"); d.name == "data" {
			c.Label.Tree = &tarnv1.Tree{}
		}
	}
	if state := d.stateFor(req); state >= 0 {
		c.AtTime = &tarnv1.RecoveryGoal{Guid: d.guid(state), TakenAt: hour(state)}
	}
	if d.destroyed > 0 {
		c.Divergent, c.AsideAt, c.FormerDataset, c.Dataset = true, hour(d.destroyed), c.GetDataset(), "tank/tarn/divergent/"+c.GetReplicaId()
	}
	return c
}

// site has the copies on the host "two", and receives on "one".
type site struct {
	*apitest.Server
	disk              []dataset
	labelled, offsite bool
	// edit changes each copy. It may be nil.
	edit func(*tarnv1.StoredCopy)
}

func newSite(t *testing.T) *site {
	s := &site{Server: apitest.New(t)}
	s.AddHost("one", "az1")
	s.AddHost("two", "az2")
	return s
}

func (s *site) plan(req *tarnv1.RecoverSharesRequest) ([]*recovery.Item, []*tarnv1.LeftCopy, error) {
	in := recovery.Input{View: s.FSM.View(), Request: req, Now: time.Now()}
	in.Seen = func(string) (*observe.HostSeen, bool) { return &observe.HostSeen{OrphansTold: true}, true }
	in.CheckLost = func(*tarnv1.Share, *tarnv1.Replica, bool) error { return nil }
	in.To, _ = in.View.HostByName("one")
	from, _ := in.View.HostByName("two")
	in.From = proto.CloneOf(from)
	in.From.Offsite = s.offsite
	for _, d := range s.disk {
		c := d.stored(req, s.labelled)
		if in.Copies = append(in.Copies, c); s.edit != nil {
			s.edit(c)
		}
	}
	return recovery.Plan(in)
}

// account returns the plan in short: the rows, and after a bar the copies that stay, with ! for a missing one.
func (s *site) account(req *tarnv1.RecoverSharesRequest) string {
	items, left, err := s.plan(req)
	if err != nil {
		return err.Error()
	}
	var words []string
	for _, item := range items {
		words = append(words, strings.TrimPrefix(item.GetKind().String(), "RECOVERY_KIND_"))
		for _, row := range item.GetRows() {
			words = append(words, fmt.Sprintf("%s@%.0f", row.GetDataset(), row.GetState().GetTakenAt().AsTime().Sub(start).Hours()))
		}
	}
	words = append(words, "|")
	for _, c := range left {
		words = append(words, map[bool]string{true: "!"}[c.GetMissing()]+c.GetName()+":"+strings.TrimPrefix(c.GetReason().String(), "LEFT_REASON_"))
	}
	return strings.Join(words, " ")
}

func ask(name string, at int) *tarnv1.RecoverSharesRequest {
	req := &tarnv1.RecoverSharesRequest{Names: []string{name}, Into: "tank/b", Beside: true}
	if at > 0 {
		req.At = hour(at)
	}
	return req
}

func with(req *tarnv1.RecoverSharesRequest, more *tarnv1.RecoverSharesRequest) *tarnv1.RecoverSharesRequest {
	proto.Merge(req, more)
	return req
}

var tree = []dataset{
	{name: "data", states: []int{1, 9}, marked: []int{1}},
	{name: "data/home", states: []int{2, 4, 8}, marked: []int{4}},
	{name: "data/home/ann", states: []int{2, 5, 7}},
	{name: "data/home/bob", states: []int{2, 3}, destroyed: 6},
	{name: "data/home/new", states: []int{8}},
	{name: "data/home2", states: []int{1}},
}

func TestPlanTellsOfAGroupWithoutAMoment(t *testing.T) {
	s := newSite(t)
	s.disk, s.labelled, s.offsite = tree, true, true
	for name, c := range map[string]struct {
		req    *tarnv1.RecoverSharesRequest
		moment *timestamppb.Timestamp
		want   bool
	}{
		"no moment":        {req: ask("data", 0), want: true},
		"a moment":         {req: ask("data", 0), moment: hour(9)},
		"one dataset":      {req: ask("data/home2", 0)},
		"a requested time": {req: ask("data", 9)},
	} {
		s.edit = func(stored *tarnv1.StoredCopy) { stored.Moment = c.moment }
		if items, _, err := s.plan(c.req); err != nil || len(items) != 1 || items[0].GetNoCommonMoment() != c.want {
			t.Errorf("%s: %v, %v", name, items, err)
		}
	}
}

func TestPlans(t *testing.T) {
	s := newSite(t)
	s.disk = tree
	for name, c := range map[string]struct {
		req  *tarnv1.RecoverSharesRequest
		want string
	}{
		"the top":              {ask("data", 0), "NEW tank/b@9 tank/b/home@8 tank/b/home/ann@7 tank/b/home/new@8 tank/b/home2@1 | data/home/bob:DIVERGENT"},
		"a branch":             {ask("data/home", 0), "NEW tank/b@8 tank/b/ann@7 tank/b/new@8 | data/home/bob:DIVERGENT"},
		"by the copy's name":   {ask("tank/data/home2", 0), "NEW tank/b@1 |"},
		"a leaf":               {ask("data/home/ann", 6), "NEW tank/b@5 |"},
		"a destroyed leaf":     {ask("data/home/bob", 0), "NEW tank/b@3 |"},
		"before a destruction": {ask("data/home", 5), "NEW tank/b@4 tank/b/ann@5 tank/b/bob@3 | data/home/new:NO_STATE"},
		"after a destruction":  {ask("data/home", 7), "NEW tank/b@4 tank/b/ann@7 | data/home/new:NO_STATE data/home/bob:DIVERGENT"},
		"before any state":     {ask("data/home", 1), "has no such state"},
		"an unknown name":      {ask("home", 0), "has no copy of"},
		"members without a mark": {
			with(ask("data/home", 9), &tarnv1.RecoverSharesRequest{Consistent: true}), "NEW tank/b@4 | data/home/new:NO_STATE !data/home/ann:NO_STATE !data/home/bob:NO_STATE",
		},
		"alone": {
			with(ask("data/home", 0), &tarnv1.RecoverSharesRequest{Alone: true}), "NEW tank/b@8 | data/home/new:NOT_ASKED data/home/ann:NOT_ASKED data/home/bob:NOT_ASKED",
		},
		"the list": {&tarnv1.RecoverSharesRequest{List: true}, "| data:NOT_ASKED data/home/bob:DIVERGENT"},
	} {
		for _, s.labelled = range []bool{false, true} {
			if got := s.account(c.req); got != c.want && (strings.Contains(c.want, "|") || !strings.Contains(got, c.want)) {
				t.Errorf("%s, labelled %t:\n got %s\nwant %s", name, s.labelled, got, c.want)
			}
		}
	}
}

func TestDestroyedBranchOfAForgottenGroup(t *testing.T) {
	s, req := newSite(t), ask("data/a", 0)
	s.disk = []dataset{{name: "data/a", states: []int{1}, destroyed: 9}, {name: "data/a/b", states: []int{2}, destroyed: 9}, {name: "data/a/old", states: []int{3}, destroyed: 4}}
	s.edit = func(c *tarnv1.StoredCopy) { c.Recorded = nil }
	if got := s.account(req); got != "NEW tank/b@1 tank/b/b@2 | data/a/old:DIVERGENT" {
		t.Error(got)
	}
}

func TestTreeOfAnotherCluster(t *testing.T) {
	s := newSite(t)
	s.disk, s.edit = tree, func(c *tarnv1.StoredCopy) { c.Recorded = nil }
	if got := s.account(ask("data/home", 5)); got != "NEW tank/b@4 tank/b/ann@5 tank/b/bob@3 | data/home/new:NO_STATE" {
		t.Error(got)
	}
	if got := s.account(ask("data", 0)); strings.Count(got, "@") != 5 {
		t.Error(got)
	}
}

func TestNamesOfThatTime(t *testing.T) {
	stay := func(dataset, name string, from int) *tarnv1.MemberStay {
		return &tarnv1.MemberStay{Member: idOf(dataset), Name: name, FromSeconds: hour(from).GetSeconds()}
	}
	s, stays := newSite(t), map[string][]*tarnv1.MemberStay{
		"data":          {stay("never copied", "home/big", 8)},
		"data/home2":    {stay("data/home2", "home/two", 1), stay("data/home2", "home2", 6)},
		"data/home/ann": {stay("data/home/ann", "ann", 2), stay("data/home/ann", "home/ann", 6)},
		"data/home/new": {stay("data/home/new", "home/new", 4)},
	}
	s.disk, s.edit = tree, func(c *tarnv1.StoredCopy) { c.Stays = stays[c.GetName()] }
	for req, want := range map[*tarnv1.RecoverSharesRequest]string{
		ask("data/home", 5):     "NEW tank/b@4 tank/b/bob@3 tank/b/two@1 | data/home/ann:MOVED !data/home/new:NO_STATE",
		ask("data/home", 0):     "NEW tank/b@8 tank/b/ann@7 tank/b/new@8 | data/home/bob:DIVERGENT !data/home/big:NO_COPY",
		ask("data/ann", 5):      "NEW tank/b@5 |",
		ask("data/home/ann", 5): "NEW tank/b@5 |",
	} {
		for _, s.labelled = range []bool{false, true} {
			if got := s.account(req); got != want {
				t.Errorf("%v, labelled %t:\n got %s\nwant %s", req, s.labelled, got, want)
			}
		}
	}
}

func TestContainerOfAnotherCluster(t *testing.T) {
	s := newSite(t)
	s.disk, s.edit = tree[:3], func(c *tarnv1.StoredCopy) {
		_, name, _ := strings.Cut(c.GetName(), "/")
		if c.Recorded, c.Stays = nil, []*tarnv1.MemberStay{{Member: c.GetShareId(), Name: name}}; name == "" {
			c.Dataset, c.Name, c.GroupId = "tank/tarn/"+c.GetReplicaId(), c.GetShareId(), ""
		}
	}
	if got := s.account(ask("data", 0)); got != "NEW @9 tank/b/home@8 tank/b/home/ann@7 |" {
		t.Error(got)
	}
}

func TestStatesThatAParentLeftBehind(t *testing.T) {
	s := newSite(t)
	s.disk, s.labelled = tree, true
	s.edit = func(c *tarnv1.StoredCopy) { c.Divergent = c.GetDivergent() || c.GetName() == "data/home" }
	if got := s.account(ask("data/home", 0)); got != "NEW tank/b@8 |" {
		t.Error(got)
	}
}

func TestAllThatIsLost(t *testing.T) {
	s := newSite(t)
	s.disk, s.offsite = tree, true
	if got := s.account(&tarnv1.RecoverSharesRequest{}); got != "| data:BACKUP" {
		t.Errorf("a backup: %s", got)
	}
	s.labelled = true
	if got := s.account(&tarnv1.RecoverSharesRequest{}); !strings.HasPrefix(got, "FOUND") || strings.Count(got, "@") != 5 || !strings.HasSuffix(got, "| data/home/bob:DIVERGENT") {
		t.Errorf("a group: %s", got)
	}
}

// begin records the recovery of a request, as the API does.
func (s *site) begin(req *tarnv1.RecoverSharesRequest) {
	items, _, err := s.plan(req)
	if err != nil {
		s.T.Fatal(err)
	}
	c := items[0].Command(uuid.NewString)
	share, kind := c.GetFound()[0].GetShare(), s.AddShareType(s.Operator(), "gold")
	share.Name, share.ProjectId, share.ShareTypeId, share.ShareProto, share.InPlace, share.Description = "b", "default", kind.GetId(), "NFS", true, items[0].Origin()
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_BeginRecovery{BeginRecovery: c}})
	if made, _ := s.FSM.View().Share(share.GetId()); !raftfsm.Recovering(made) {
		s.T.Fatalf("the share is %v", made)
	}
}

func TestRepetitionWithAnotherTime(t *testing.T) {
	s := newSite(t)
	s.disk, s.labelled = tree, true
	s.begin(ask("data/home/ann", 5))
	for at, same := range map[int]bool{5: true, 6: true, 4: false, 7: false, 0: false} {
		items, _, err := s.plan(ask("data/home/ann", at))
		if err != nil {
			t.Fatal(err)
		}
		begun, named := items[0].Command(uuid.NewString) == nil, strings.Contains(items[0].GetObstacle(), hour(5).AsTime().Format(time.RFC3339))
		if begun != same || named == same {
			t.Errorf("at %d: %v", at, items[0].RecoveredShare)
		}
	}
}

// TestEveryDatasetIsAccountedFor: each dataset that was at or below the name comes with its state, or is missing.
func TestEveryDatasetIsAccountedFor(t *testing.T) {
	s, chance := newSite(t), testenv.Rand(t)
	for range 1000 {
		s.disk, s.labelled = []dataset{{name: "data", states: []int{1}, marked: []int{1}}}, chance.IntN(2) == 0
		for i := range chance.IntN(12) {
			parent := s.disk[chance.IntN(len(s.disk))]
			d := dataset{name: path.Join(parent.name, fmt.Sprint("d", i)), destroyed: parent.destroyed}
			for state := parent.states[0] + chance.IntN(4); len(d.states) == 0 || state < 20; state += 1 + chance.IntN(8) {
				if d.states = append(d.states, state); chance.IntN(2) == 0 {
					d.marked = append(d.marked, state)
				}
			}
			d.marked = slices.DeleteFunc(d.marked, func(state int) bool { return d.destroyed > 0 && state >= d.destroyed })
			if d.destroyed == 0 && chance.IntN(5) == 0 {
				d.destroyed = slices.Max(d.states) + 1
			}
			s.disk = append(s.disk, d)
		}
		top := s.disk[chance.IntN(len(s.disk))]
		req := ask(top.name, chance.IntN(25))
		req.Consistent = req.GetAt() != nil && chance.IntN(3) == 0
		s.check(top, req)
	}
}

func (s *site) check(top dataset, req *tarnv1.RecoverSharesRequest) {
	items, left, err := s.plan(req)
	if lacks := req.GetAt() != nil && top.stateFor(req) < 0; lacks != (err != nil) {
		s.T.Fatalf("%v of %+v: %v", req, s.disk, err)
	} else if lacks {
		return
	}
	rows := items[0].GetRows()
	for _, d := range s.disk {
		rest, below := strings.CutPrefix(d.name+"/", top.name+"/")
		there := d.destroyed == 0
		if at := req.GetAt().AsTime(); req.GetAt() != nil {
			if req.GetConsistent() {
				at = items[0].GetMoment().AsTime()
			}
			there = (hour(d.states[0]).AsTime().Before(at) || d.stateFor(req) >= 0) && (there || d.destroyed == top.destroyed || hour(d.destroyed).AsTime().After(at))
		}
		// A dataset that shares the fate of its top comes with any state that fits.
		there = there || d.destroyed == top.destroyed && (req.GetAt() == nil || d.stateFor(req) >= 0)
		i := slices.IndexFunc(rows, func(row *tarnv1.RecoveredDataset) bool { return row.GetName() == d.name })
		comes := i >= 0 && rows[i].GetDataset() == path.Join("tank/b", rest) && (req.GetAt() == nil || rows[i].GetState().GetGuid() == d.guid(d.stateFor(req)))
		missing := slices.ContainsFunc(left, func(c *tarnv1.LeftCopy) bool { return c.GetName() == d.name && c.GetMissing() })
		if wanted := below && there || d.name == top.name; wanted && comes == missing || !wanted && (i >= 0 || missing) {
			s.T.Fatalf("%s: comes %t, missing %t\n%v\n%+v\n%s", d.name, comes, missing, req, s.disk, s.account(req))
		}
	}
}

// A deleted copy stays if it has snapshots from before `tarn offsite take`, and a restored home may know only that one.
func TestPlanPrefersTheNewerOfTwoCopiesOnAPool(t *testing.T) {
	s := newSite(t)
	s.labelled, s.offsite = true, true
	s.disk = []dataset{{name: "data", states: []int{1}}, {name: "data/a", states: []int{2}}, {name: "data", states: []int{1, 7}}, {name: "data/a", states: []int{2, 8}}}
	for _, homeKnowsTheOld := range []bool{false, true} {
		s.edit = func(c *tarnv1.StoredCopy) {
			if c.GetStates() == 1 {
				return
			}
			c.Dataset, c.Guid, c.ReplicaId = c.GetDataset()+"-new", c.GetGuid()+1, idOf("new copy of "+c.GetName())
			if homeKnowsTheOld {
				c.LeftAt = hour(9)
			}
		}
		if got := s.account(ask("data", 0)); !strings.HasPrefix(got, "NEW tank/b@7 tank/b/a@8 |") {
			t.Errorf("home knows the old copy: %t: %s", homeKnowsTheOld, got)
		}
	}
}
