package encryption

import (
	"bytes"
	"os"
	"os/exec"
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

// changeKey: the copy's key stays loaded, but its file no longer fits. It is not promoted until it does.
func (r *rig) changeKey(a, b *tarnv1.Replica) {
	key, file := bytes.Repeat([]byte("k"), 32), a.GetObserved().GetKeyFile()
	must(r.t, os.WriteFile(file, key, 0o600))
	if out, err := exec.Command("zfs", "change-key", "-o", "keyformat=raw", "-o", "keylocation=file://"+file, a.GetPool()+"/tarn/"+a.GetId()).CombinedOutput(); err != nil {
		r.t.Fatalf("zfs change-key: %v: %s", err, out)
	}
	r.write(a, "under a new key. ")
	b = r.until("the copy says that it cannot be promoted", is(b.GetId(), func(x *tarnv1.Replica) bool {
		return strings.Contains(x.GetObserved().GetError().GetMessage(), "cannot be promoted") && x.GetObserved().GetKeyState() == tarnv1.KeyState_KEY_STATE_MISSING
	}))
	if err := r.promote(b, false); err == nil || !strings.Contains(err.Error(), "does not fit") {
		r.t.Errorf("promotion with the former key: %v", err)
	}
	must(r.t, os.WriteFile(b.GetObserved().GetKeyFile(), key, 0o600))
	r.until("the new key fits", is(b.GetId(), func(x *tarnv1.Replica) bool {
		return x.GetObserved().GetError() == nil && x.GetObserved().GetKeyState() == tarnv1.KeyState_KEY_STATE_AVAILABLE
	}))
}
