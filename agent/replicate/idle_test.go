package replicate

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/zfs"
)

// TestIdleIsOfThePreparationAndOfItsHead: the leader stops the owner on this word.
func TestIdleIsOfThePreparationAndOfItsHead(t *testing.T) {
	c, a, b := pairOn(t, inMemory)
	c.until("in sync", inSync(a, b))
	prepared := proto.CloneOf(a.want)
	prepared.PreparingOpId = "op"
	a.assign(prepared)
	c.until("idle", func() bool { r := a.report(); return r.GetInUse().GetOpId() == "op" && r.GetIdle() })

	w, head := &Worker{cfg: a.worker.cfg, s: state{a: prepared}}, zfs.GUID(a.head())
	if !w.idleSincePreparing(head) || w.idleSincePreparing(head+1) {
		t.Error("idle does not go by the snapshot that is reported")
	}
	if w.use.preparing = time.Now().Add(time.Hour); w.idleSincePreparing(head) {
		t.Error("idle by a look before the preparation")
	}
}
