package encryption

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
)

// changeKey: the copy's key stays loaded, but its file no longer fits. It is not promoted until it does.
func (r *rig) changeKey(a, b *tarnv1.Replica) {
	key, file := bytes.Repeat([]byte("k"), 32), a.GetObserved().GetKeyFile()
	must(r.t, os.WriteFile(file, key, 0o600))
	r.zfs(a, "change-key", "-o", "keyformat=raw", "-o", "keylocation=file://"+file)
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

// loadKeyByHand starts the active replica's agent without its passphrase. The share is served soon after root has loaded it.
func (r *rig) loadKeyByHand(a *tarnv1.Replica) {
	node, _, _ := strings.Cut(a.GetHost(), "@")
	elsewhere := filepath.Join(r.t.TempDir(), "key")
	must(r.t, r.Terminate(r.t.Context(), node))
	must(r.t, errors.Join(os.Remove(a.GetObserved().GetKeyFile()), os.WriteFile(elsewhere, []byte("correct horse"), 0o600)))
	r.zfs(a, "change-key", "-o", "keyformat=passphrase", "-o", "pbkdf2iters=100000", "-o", "keylocation=file://"+elsewhere)
	r.zfs(a, "set", "keylocation=prompt")
	r.zfs(a, "unload-key")
	must(r.t, r.Start(node))
	r.until("the problem names the command", is(a.GetId(), func(x *tarnv1.Replica) bool {
		return strings.Contains(x.GetObserved().GetError().GetMessage(), "zfs load-key")
	}))
	r.zfs(a, "load-key", "-L", "file://"+elsewhere)
	loaded := time.Now()
	r.until("it is served again", is(a.GetId(), writable))
	r.t.Logf("served %s after zfs load-key", time.Since(loaded).Round(time.Millisecond))
	testenv.Within(r.t, loaded, 15*time.Second)
}

// zfs runs a command on the dataset of a replica.
func (r *rig) zfs(x *tarnv1.Replica, args ...string) {
	r.t.Helper()
	if out, err := exec.Command("zfs", append(args, x.GetPool()+"/tarn/"+x.GetId())...).CombinedOutput(); err != nil {
		r.t.Fatalf("zfs %s: %v: %s", args[0], err, out)
	}
}
