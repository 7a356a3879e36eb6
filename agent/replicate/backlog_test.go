package replicate

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A secondary that receives several snapshots of users in a row keeps up, and must skip no state after them.
func TestUsersSnapshotsCountAsProgress(t *testing.T) {
	keep := &tarnv1.KeepPolicy{Rules: []*tarnv1.KeepRule{{UpTo: durationpb.New(time.Hour)}}}
	var versions zfs.History
	for i := range 12 {
		name := fmt.Sprint("tarn.", i)
		if i > 0 && i <= 2*losingSteps {
			name = fmt.Sprint(naming.UserPrefix, i)
		}
		versions = append(versions, zfs.Version{Kind: zfs.KindSnapshot, Name: name, GUID: zfs.GUID(i + 1), CreateTXG: uint64(i + 1), Creation: time.Now().Add(time.Duration(i-60) * time.Second)})
	}
	w := &Worker{assigned: &tarnv1.Assignment{Peers: []*tarnv1.Peer{{ReplicaId: "copy", Keep: keep}}}, copies: followers{byReplica: map[string]follower{}}}
	for _, base := range versions[:2*losingSteps+1] {
		if next := versions[2*losingSteps+1]; !w.past("copy", []zfs.GUID{base.GUID}, versions)[next.GUID] {
			t.Fatalf("after %s, %s is skipped", base.Name, next.Name)
		}
	}
}
