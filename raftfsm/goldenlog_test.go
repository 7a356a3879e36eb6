package raftfsm

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestGoldenLogOfPromotions: a log of the released version is applied for ever with the same outcomes. Their
// hash stands at the file's end.
func TestGoldenLogOfPromotions(t *testing.T) {
	goldenLog(t, "promotions", Version6, 1, func() []*raft.Log {
		world := busyWorld(t)
		world.promoteAll()
		world.try(&raftv1.DeleteShare{Id: "nope"})
		return world.log
	})
}

// TestGoldenLogOfRepetitions has keys, and a forced promotion that is given back.
func TestGoldenLogOfRepetitions(t *testing.T) {
	f := goldenLog(t, "repetitions", Version6, 1, func() []*raft.Log {
		world := busyWorld(t)
		for range 2 {
			world.keyed("alice", "k1", describe("rep", "hers"))
			world.keyed("alice", "k2", &raftv1.DeleteShare{Id: "nope"})
			world.keyed("bob", "k1", &raftv1.PutQuota{Limits: &tarnv1.QuotaLimits{ProjectId: "p1", Limits: map[string]int64{"shares": 9}}})
		}
		world.do(&raftv1.PromoteReplica{Id: "rep-r2", OpId: "back", Mode: forced, ExpectedEpoch: 1})
		world.do(&raftv1.CommitSeal{ShareId: "rep", OpId: "back", Epoch: 1, HeadGuid: 0xb0})
		world.do(&raftv1.CommitDemotion{ShareId: "rep", OpId: "back", Epoch: 1, FinalGuid: 0xb1})
		world.try(&raftv1.CancelPromotion{ShareId: "rep", OpId: "back"})
		return world.log
	})
	const path = "testdata/repetitions.snap"
	if *update {
		if err := os.WriteFile(path, dump(t, f.View()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := dump(t, f.View()); !bytes.Equal(got, want) || !bytes.Equal(dump(t, restored(t, want).View()), want) {
		t.Error("the log ends in another snapshot than when it was made")
	}
	if v := f.View(); v.outcomes.len() != 3 || isFencing(shareOf(t, v, "rep")) || shareOf(t, v, "rep").GetFencing().GetEpoch() != 2 {
		t.Errorf("%d outcomes, %v", v.outcomes.len(), shareOf(t, v, "rep").GetFencing())
	}
}

// TestGoldenLogOfRestored is of a restored cluster; it has planned promotions with a time, and a
// decision about an unknown replica.
func TestGoldenLogOfRestored(t *testing.T) {
	f := goldenLog(t, "restored", Version6, RestoredGap, func() []*raft.Log {
		world := busyWorld(t)
		world.gap += RestoredGap
		given := func(c *raftv1.PromoteReplica) *raftv1.PromoteReplica {
			c.Wait = durationpb.New(time.Minute)
			return c
		}
		world.do(given(prepareOf("rep-r2", "op")))
		world.do(given(began(prepareOf("rep-r2", "op"))))
		world.do(&raftv1.CancelPromotion{ShareId: "rep", OpId: "op"})
		world.move(found("rep", &raftv1.FoundEpochs{ExpectedEpoch: 2, Unknown: []*tarnv1.UnknownReplica{strange("x", 7)}}))
		world.do(&raftv1.DismissUnknownReplica{ShareId: "rep", ReplicaId: "x"})
		c := prepareOf("rep-r2", "last")
		c.ExpectedEpoch = 8
		world.try(given(c))
		return world.log
	})
	if rep := shareOf(t, f.View(), "rep"); rep.GetFencing().GetEpoch() != 8 || preparedPromotion(rep).GetUntil() == nil {
		t.Errorf("it ends in %v", rep.GetFencing())
	}
}

// TestGoldenLogOfLeaseWait has waits for leases that get longer and shorter.
func TestGoldenLogOfLeaseWait(t *testing.T) {
	f := goldenLog(t, "leasewait", Version6, 1, func() []*raft.Log {
		world := busyWorld(t)
		world.do(leaseWait(time.Minute, 0))
		world.try(leaseWait(time.Second, 0))
		world.do(leaseWait(20*time.Second, 1))
		return world.log
	})
	if got := f.View().LeaseWait(); got != 20*time.Second {
		t.Errorf("it ends with a wait of %s", got)
	}
}

// TestGoldenLog6 has promotions that the leader takes back: one that is planned, and one that
// somebody has forced meanwhile, which stays.
func TestGoldenLog6(t *testing.T) {
	f := goldenLog(t, "version6", Version6, 1, func() []*raft.Log {
		world := busyWorld(t)
		world.do(&raftv1.PromoteReplica{Id: "rep-r2", OpId: "calm", Mode: planned, ExpectedEpoch: 1})
		world.do(&raftv1.CancelPromotion{ShareId: "rep", OpId: "calm", UnlessForced: true})
		world.do(&raftv1.PromoteReplica{Id: "rep-r2", OpId: "urgent", Mode: planned, ExpectedEpoch: 2})
		world.do(&raftv1.PromoteReplica{Id: "rep-r2", OpId: "urgent", Mode: forced, ExpectedEpoch: 2})
		world.try(&raftv1.CancelPromotion{ShareId: "rep", OpId: "urgent", UnlessForced: true})
		return world.log
	})
	if rep := shareOf(t, f.View(), "rep"); !isFencing(rep) || rep.GetFencing().GetMode() != forced {
		t.Errorf("it ends in %v", rep.GetFencing())
	}
}

// TestGoldenLog7 has shares with extra specs of their own, and others that change.
func TestGoldenLog7(t *testing.T) {
	f := goldenLog(t, "version7", Version7, 1, func() []*raft.Log {
		world := busyWorld(t)
		world.gap += 2 // the first entries of every golden log: revisions are indexes
		world.do(&raftv1.UpdateShare{Id: "rep", SetMetadata: map[string]string{"a": "b"}})
		own := newShare("own", "dr")
		own.Share.ExtraSpecs, own.Share.OwnSpecKeys = map[string]string{extraspec.ReplicationTypeKey: "dr", extraspec.SquashKey: "all"}, []string{extraspec.SquashKey}
		world.do(&raftv1.SetCommandVersion{Version: Version7})
		world.do(own)
		world.available("own-r1")
		world.do(world.promised("own", nil, extraspec.ReplicationTypeKey))
		world.do(world.promised("rep", replication("dr")))
		world.try(world.promised("rep", nil))
		return world.log
	})
	own, rep := shareOf(t, f.View(), "own"), shareOf(t, f.View(), "rep")
	if own.GetReplicationType() != 0 || rep.GetReplicationType() != tarnv1.ReplicationType_REPLICATION_TYPE_DR {
		t.Errorf("it ends in %v and %v", own, rep)
	}
}

// TestReleasedLog replays logs that released builds wrote. Each has the SHA-256 of the snapshot that it
// ended in, and so of the texts of its refusals, which are in the audit records.
func TestReleasedLog(t *testing.T) {
	for name, version := range map[string]uint32{
		"released":         Version6, // every refusal of c0f5323
		"released8-group":  Version8, // of d900d7c: a member leaves while a snapshot waits for it
		"released8-mirror": Version8, // of d900d7c: a replica is deleted before its replacement runs
	} {
		data, err := os.ReadFile("testdata/" + name + ".log")
		if err != nil {
			t.Fatal(err)
		}
		f, want := replay(t, 1, data)
		if got := fmt.Sprintf("%x", sha256.Sum256(dump(t, f.View()))); got != want || f.View().CommandVersion() != version {
			t.Errorf("%s: version %d, halted %v, another state than it had", name, f.View().CommandVersion(), f.Halted())
			for r := range f.View().AuditRecords(0) {
				t.Log(r.GetAction(), r.GetResult(), r.GetMessage())
			}
		}
	}
}

func shareOf(t *testing.T, v *View, id string) *tarnv1.Share {
	t.Helper()
	s, ok := v.Share(id)
	if !ok {
		t.Fatalf("no share %s", id)
	}
	return s
}

// goldenLog replays the log of a command version, of which first is the index of the first
// entry; with -update it is made anew.
func goldenLog(t *testing.T, name string, version uint32, first uint64, build func() []*raft.Log) *FSM {
	t.Helper()
	path := "testdata/" + name + ".log"
	if *update {
		n := newNode(t)
		n.do(&raftv1.InitCluster{ClusterId: "c"})
		n.do(&raftv1.SetCommandVersion{Version: version})
		writeLog(t, path, first, append(n.log, build()...))
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	f, want := replay(t, first, data)
	if f.Halted() != nil || f.View().CommandVersion() != version || fmt.Sprintf("%x", f.View().Hash()) != want {
		t.Errorf("halted %v, version %d, hash %x, want %s", f.Halted(), f.View().CommandVersion(), f.View().Hash(), want)
	}
	if again := restored(t, dump(t, f.View())); !bytes.Equal(dump(t, again.View()), dump(t, f.View())) {
		t.Error("its state does not survive a round trip")
	}
	return f
}

// writeLog writes each command after its length, a zero, and the hash in hex.
func writeLog(t *testing.T, path string, first uint64, log []*raft.Log) {
	t.Helper()
	var b bytes.Buffer
	f := New(Config{})
	for i, l := range log {
		b.Write(binary.AppendUvarint(nil, uint64(len(l.Data))))
		b.Write(l.Data)
		f.Apply(&raft.Log{Index: first + uint64(i), Term: 1, Data: l.Data})
	}
	fmt.Fprintf(&b, "\x00%x", f.View().Hash())
	if err := os.WriteFile(path, b.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}

func replay(t *testing.T, first uint64, data []byte) (f *FSM, hash string) {
	t.Helper()
	f = New(Config{})
	in := bufio.NewReader(bytes.NewReader(data))
	for i := first; ; i++ {
		size, err := binary.ReadUvarint(in)
		if err != nil {
			t.Fatal(err)
		}
		if size == 0 {
			rest, err := io.ReadAll(in)
			if err != nil {
				t.Fatal(err)
			}
			return f, string(rest)
		}
		cmd := make([]byte, size)
		if _, err := io.ReadFull(in, cmd); err != nil {
			t.Fatal(errors.Join(err, f.Halted()))
		}
		f.Apply(&raft.Log{Index: i, Term: 1, Data: cmd})
	}
}
