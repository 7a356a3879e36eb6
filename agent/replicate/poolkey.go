package replicate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tarn/agent/adoption"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// A replica on an encrypted pool inherits that pool's key, and its streams are not raw. tarn never loads such a key.

// poolKeyEvery is the interval at which a locked copy looks for that key.
const poolKeyEvery = 10 * time.Second

var errPoolNotEncrypted = errors.New("the share has tarn:pool_encryption, and this pool is not encrypted at its top: delete the replica")

// lockedPool is the error of a replica whose inherited key is not loaded. It names the encryption root.
type lockedPool string

// Error implements error.
func (root lockedPool) Error() string {
	return fmt.Sprintf("%s is locked: run `zfs load-key %s` on its host as root", string(root), display.ShellWord(string(root)))
}

func (s *state) inheritsKey() bool {
	d := s.f.ds
	return d != nil && d.Encrypted && d.EncryptionRoot != d.Name && !s.ownsKey()
}

func (s *state) poolLocked() bool { return s.inheritsKey() && s.locked() }

// awaitPoolKey returns a rule that holds back the later ones, if they need the key of a locked pool. Without it the
// intent log cannot be read, which may have a former owner's last writes.
func (s *state) awaitPoolKey(needed bool) rule {
	return must(needed && s.poolLocked(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE, s.keyErr))
}

// readPoolKey sets f.poolErr for a replica with tarn:pool_encryption that has no dataset yet.
func (w *Worker) readPoolKey(ctx context.Context, f *facts) error {
	if f.ds != nil || !w.s.a.GetPoolKey() {
		return nil
	}
	base, err := w.cfg.Engine.Dataset(ctx, w.l.root())
	switch {
	case err != nil:
		return fmt.Errorf("look at the pool's key: %w", err)
	case !base.InheritsPoolKey():
		f.poolErr = errPoolNotEncrypted
	case !base.KeyLoaded: // missing parents would be made without encryption, and could never take the dataset
		f.poolErr = lockedPool(base.EncryptionRoot)
	}
	return nil
}

// poolKeyRule returns the rule that keeps such a replica from being made on a pool that cannot encrypt it.
func poolKeyRule(s *state) rule {
	return must(s.f.poolErr != nil, refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE, s.f.poolErr))
}

// mustLookAbove reports whether the dataset is or was an unencrypted copy, and may lie below an encrypted dataset. One that
// has never received anything is as its user has made it.
func (w *Worker) mustLookAbove() bool {
	received := w.s.following() || len(w.s.f.received) > 0
	return !w.key.lookedAbove && received && w.s.inPlace() && !w.s.f.ds.Encrypted && w.cfg.Can.Raw
}

// lookAbove notes, once, whether such a dataset lies below an encrypted one.
func (w *Worker) lookAbove(ctx context.Context) {
	if !w.mustLookAbove() {
		return
	}
	above, err := adoption.EncryptedAbove(ctx, w.cfg.Engine, w.top())
	w.key.lookedAbove, w.key.belowEncrypted = err == nil, above != ""
}

// encryption returns ReplicaReport.encryption for an existing dataset.
func (w *Worker) encryption() tarnv1.ReplicaEncryption {
	switch {
	case w.s.inheritsKey():
		return tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_INHERITED
	case w.s.f.ds.Encrypted:
		return tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_RAW
	case w.mustLookAbove():
		return tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_UNSPECIFIED
	case w.key.belowEncrypted:
		return tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF_BELOW_ENCRYPTED
	}
	return tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF
}
