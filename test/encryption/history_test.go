package encryption

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

// readsThePast: a clone is refused, and the refusal names a directory that has the state.
func (r *rig) readsThePast(x *tarnv1.Replica) {
	_, err := r.api.Shares.CreateShare(r.t.Context(), &tarnv1.CreateShareRequest{FromShareId: r.share, At: timestamppb.Now(), AvailabilityZone: x.GetAvailabilityZone()})
	if err == nil {
		r.t.Fatal("an encrypted share was cloned")
	}
	_, advice, _ := strings.Cut(err.Error(), "read its files in ")
	dir, _, _ := strings.Cut(advice, " ")
	mounted := r.until("it is mounted", is(x.GetId(), func(x *tarnv1.Replica) bool { return x.GetObserved().GetMountpoint() != "" }))
	if got, unread := os.ReadFile(filepath.Join(filepath.Dir(r.file(mounted)), dir, "file")); dir == "" || !bytes.HasPrefix(got, []byte(text)) {
		r.t.Errorf("%v: %d bytes, %v", err, len(got), unread)
	}
}
