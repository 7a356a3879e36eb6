package sim

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tarn/internal/compared"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// spoilers are the events after which a copy can have other files than its snapshots stand for.
var spoilers = []event{
	{"spoil", 2, chooser.anyHost, (*world).spoil},
	{"raise-recordsize", 2, chooser.anyShare, (*world).raiseRecordSize},
	{"verify", 3, chooser.anyCopy, (*world).verify},
	{"verify-every", 0, nil, (*world).verifyEvery},
	{"expect-damaged", 0, nil, (*world).expectDamaged},
	{"mend-copies", 0, nil, func(w *world, _ []string) error { w.mendDamagedCopies(); return nil }},
	{"read-for-ever", 0, nil, (*world).readForEver},
	{"expect-verify", 0, nil, (*world).expectVerify},
	{"expect-owner", 0, nil, (*world).expectOwner},
}

// spoilage is the oracle's record for the law that copies are equal.
type spoilage struct {
	// silently means that a receive was to spoil a file, and raised that a recordsize was raised.
	silently, raised bool
	// trusted has since when each replica has been spoiled and in_sync.
	trusted map[string]time.Time
}

// spoil lets the next receive of a host leave wrong bytes in a file, without an error.
func (w *world) spoil(args []string) error {
	w.oracle.spoilage.silently = true
	w.machine(args[0]).host.pool.Load().SpoilNextReceive()
	return nil
}

func (w *world) raiseRecordSize(args []string) error {
	owner := w.oracle.ownerOf(w.oracle.share(args[0]))
	if owner == nil || w.oracle.hostOf(owner) == nil {
		return errUntrue
	}
	w.oracle.spoilage.raised = true
	return w.oracle.hostOf(owner).host.pool.Load().Set(byTool, datasetName(owner), map[string]string{"recordsize": "1048576"})
}

func (w *world) verify(args []string) error {
	_, err := ask(w, w.api.Replicas.VerifyReplica, &tarnv1.VerifyReplicaRequest{Id: w.replicaNamed(args).GetId()})
	return err
}

func (w *world) verifyEvery(args []string) error {
	return w.setSpecs(args[0], map[string]string{"tarn:verify": args[1]})
}

func (w *world) expectDamaged(args []string) error {
	if !w.within(3*time.Minute, func() bool { return compared.Damaged(w.replicaNamed(args).GetComparison()) }) {
		w.describe()
		w.broken(copiesAreEqual, "the copy of %s on %s is not found damaged", args[0], args[1])
	}
	return nil
}

// readForEver lets each comparison on a host last until it is ended.
func (w *world) readForEver(args []string) error {
	w.machine(args[0]).host.pool.Load().SetDigestsEndless(true)
	return nil
}

// expectVerify takes an exit code, a word of the output, and the arguments of the command.
func (w *world) expectVerify(args []string) error {
	code, output := w.tarn(append([]string{"replica", "verify"}, args[2:]...)...)
	if strconv.Itoa(code) != args[0] || !strings.Contains(output, args[1]) {
		w.broken(copiesAreEqual, "the comparison ends with %d: %s", code, output)
	}
	return nil
}

func (w *world) expectOwner(args []string) error {
	if owner := w.oracle.ownerOf(w.oracle.share(args[0])); owner.GetId() != w.replicaNamed(args).GetId() {
		w.broken(copiesAreEqual, "the owner of %s is on %s", args[0], w.oracle.placeOf(owner))
	}
	return nil
}

func (o *oracle) isSpoiled(r *tarnv1.Replica) (spoiled bool) {
	for _, image := range o.hostOf(r).host.pool.Load().Images() {
		spoiled = spoiled || image.Name == datasetName(r) && image.Spoiled
	}
	return spoiled
}

// checkComparisons demands that there is no false alarm, and that a raised recordsize spoils no copy that stays in_sync.
func (o *oracle) checkComparisons() {
	s := &o.spoilage
	for r := range o.log.Replicas() {
		if compared.Damaged(r.GetComparison()) && !s.silently && !s.raised {
			o.w.broken(copiesAreEqual, "%s is found damaged without a cause: %v", o.placeOf(r), r.GetComparison())
		}
		if !s.raised || s.silently {
			continue
		}
		share, _ := o.log.Share(r.GetShareId())
		trusted := r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && o.w.isLed(o.hostOf(r)) && o.hostOf(r).host.process != nil
		switch since, known := s.trusted[r.GetId()]; {
		case !trusted || !o.isSpoiled(r) || o.isSpoiled(o.ownerOf(share)):
			delete(s.trusted, r.GetId())
		case !known:
			s.trusted[r.GetId()] = time.Now()
		case time.Since(since) > longestLag: // its report may take that long
			o.w.broken(copiesAreEqual, "%s on %s is spoiled, and in_sync", share.GetName(), o.placeOf(r))
		}
	}
}

// checkPlannedOwners demands that no planned promotion has just made an owner of a copy that was found damaged, or that a raised
// recordsize has spoiled.
func (o *oracle) checkPlannedOwners(before *raftfsm.View) {
	for was := range before.Shares() {
		f := was.GetFencing()
		now, _ := o.log.Share(was.GetId())
		target, _ := before.Replica(f.GetTargetReplicaId())
		planned := f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED && f.GetConsent() == nil && now.GetFencing().GetConsent() == nil
		if !planned || target == nil || now.GetFencing().GetOwnerReplicaId() != target.GetId() || f.GetOwnerReplicaId() == target.GetId() {
			continue
		}
		former, _ := before.Replica(f.GetOwnerReplicaId())
		if compared.Damaged(target.GetComparison()) || !o.spoilage.silently && o.isSpoiled(target) && !o.isSpoiled(former) {
			o.w.broken(copiesAreEqual, "a planned promotion has given %s to %s, which is spoiled", was.GetName(), o.placeOf(target))
		}
	}
}

// mendDamagedCopies runs the command that their problems name.
func (w *world) mendDamagedCopies() {
	for _, p := range w.anyStatus(w.t.Context()).GetProblemDetails() {
		if id, is := strings.CutPrefix(p.GetCommand(), "tarn replica mend "); is && p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_DATA_DAMAGED {
			code, output := w.tarn("replica", "mend", id, "--yes", "--timeout", "10s")
			w.note("    tarn replica mend %s: %d %s", id, code, output)
		}
	}
}

// checkSpoiledAreFound demands that `tarn replica verify` tells the copies of a settled cluster that differ from those that do not.
func (w *world) checkSpoiledAreFound() {
	o := &w.oracle
	if !o.spoilage.silently && !o.spoilage.raised {
		return
	}
	for _, group := range o.shares() {
		if len(o.log.ReplicasOfShare(group.GetId())) == 1 || o.hadMaintenance { // a drain may remove a copy meanwhile
			continue
		}
		differs := o.hasUnequalCopy(group)
		code, output := w.tarn("replica", "verify", group.GetName())
		mayDiffer := differs || o.hasUnequalCopy(group) || o.spoilage.raised // the receive that is to spoil it may come meanwhile
		if isWrong := differs && code != 1 || !mayDiffer && code != 0; isWrong && w.verdict == nil {
			w.broken(copiesAreEqual, "a copy of %s differs: %t; its comparison ends with %d: %s", group.GetName(), differs, code, output)
		}
	}
}

func TestFirstComparisonFindsASpoiledCopy(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s spoil s2
		0s copy a s2
		0s expect-damaged a s2
		0s promote a s2
		20s expect-owner a s1
	`)
}

func TestPeriodicComparisonFindsASpoiledCopy(t *testing.T) {
	for _, where := range []string{"s2", "box", "s1#" + diskName} {
		host, _, _ := strings.Cut(where, "#")
		replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, Disk: true}, `
			0s share a s1 dr manual
			0s verify-every a 1w
			0s copy a `+where+`
			3m spoil `+host+`
			1m holidays
			0s expect-damaged a `+where)
	}
}

func TestMendOfAMemberEndsNoFailover(t *testing.T) {
	for mode, failover := range map[string]string{"auto": "0s wait", "manual": "15s force a s2"} {
		replay(t, 1, cluster{Shape: withWitness, Hosts: 2, FirstCopy: 90 * time.Second}, `
			0s tree a s1 s2 `+mode+`
			5m calm
			0s slow-member a 40s
			0s slow-member a/m/n 40s
			0s spoil s2
			80s verify a s2
			1m mend-copies
			30s off s1
			`+failover+`
			90s expect-server a s2
			0s expect-members a m m/n
			0s boot s1
		`)
	}
}

func TestDifferenceThatIsFoundDuringAPromotionEndsIt(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s spoil s2
		5s verify a s2
		0s promote a s2
		30s await
	`)
}

// The size is raised before the first state that is kept, so the third replica gets the large blocks.
func TestRaisedRecordSizeAndAPromotionBack(t *testing.T) {
	for _, pause := range []string{"0s", "1s", "30s"} {
		replay(t, 1, cluster{Shape: threeNodes, Hosts: 3}, `
			0s share a s1 readable manual
			0s copy a s2
			8s raise-recordsize a
			1m copy a s3
			30s promote a s2
			0s await
			`+pause+` promote a s1
			20s promote a s3
			20s expect-owner a s2
			0s expect-damaged a s1
			0s expect-damaged a s3
		`)
	}
}

func TestDrainKeepsTheReplicaOfASpoiledHeir(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s spoil s2
		0s drain s1
		0s expect-damaged a s2
		30s expect-owner a s1
	`)
}

func TestDrainKeepsACopyThatDiffers(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 3}, `
		0s share a s1 readable manual
		0s spoil s2
		0s copy a s2
		10s promote a s2
		10s verify a s1
		0s expect-damaged a s1
		0s drain s1
		1m expect-damaged a s1
	`)
}

func TestVerifyEndsWithZeroOnlyForAPresentResult(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 3}, `
		0s share a s1 readable manual
		0s copy a s2
		0s copy a s3
		10s expect-verify 0 equal a
		0s promote a s3
		20s expect-verify 5 former a/s2 --last
		0s expect-verify 0 equal a
		0s spoil s1
		0s read-for-ever s2
		10s expect-verify 1 differs a --timeout 20s
		0s expect-verify 5 ended a/s2 --last
		0s off s2
		1m expect-verify 5 down a/s2 --last
		0s boot s2
	`)
}

func (o *oracle) hasUnequalCopy(group *tarnv1.Share) bool {
	return slices.ContainsFunc(o.membersOf(group), func(s *tarnv1.Share) bool {
		return slices.ContainsFunc(o.log.ReplicasOfShare(s.GetId()), func(r *tarnv1.Replica) bool { return o.isSpoiled(r) != o.isSpoiled(o.ownerOf(s)) })
	})
}
