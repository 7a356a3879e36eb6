package replicate

import (
	"slices"
	"testing"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestGuessesCoverTheLastStepsBeforeARestart(t *testing.T) {
	for name, logged := range map[string]uint64{"a first copy": 0, "an old head in the log": 1} {
		s := &state{a: &tarnv1.Assignment{Peers: []*tarnv1.Peer{{ReplicaId: "copy", HeadGuid: logged}}}}
		for n := range uint64(50) {
			at := time.Unix(int64(n)*600, 0)
			v := zfs.Version{Kind: zfs.KindSnapshot, Name: naming.Replication("", 1, 1, at), GUID: zfs.GUID(n + 1), CreateTXG: n + 1, Creation: at}
			s.f.versions = append(s.f.versions, v)
		}
		guessed := zfs.History(s.unloggedHeads(41)["copy"]).GUIDs()
		for guid, want := range map[zfs.GUID]bool{zfs.GUID(logged + 1): true, 10: false, 40 - pruneAfter: true, 40: true, 41: false} {
			if slices.Contains(guessed, guid) != want {
				t.Errorf("%s: snapshot %d is wrongly in, or missing from, %v", name, guid, guessed)
			}
		}
	}
}
