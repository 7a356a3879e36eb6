package replicate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A loaded key stays loaded after `zfs change-key`, and streams carry the change to the copies. So the
// key file is tried again and again: it has to fit at the next start of the host.

// keyRetryEvery is how often a key file that fits is tried while nothing arrives.
const keyRetryEvery = time.Minute

// keyFile is the outcome of the last try.
type keyFile struct {
	tried    time.Time
	head     zfs.GUID  // the newest snapshot then
	modified time.Time // of the file
	misfit   error
}

// untilKeyTry is how long the key file need not be tried.
func (w *Worker) untilKeyTry(now time.Time) time.Duration {
	if w.s.a == nil || !w.s.a.GetEncrypted() || w.s.f.ds == nil || w.s.locked() || w.cfg.Keys == nil {
		return keyRetryEvery
	}
	every := keyRetryEvery
	if w.key.misfit != nil || w.s.following() && w.key.head != w.s.f.versions.Newest().GUID {
		every = keyEvery
	}
	return max(0, every-now.Sub(w.key.tried))
}

// tryKeyFile checks the file of a loaded key. A missing file is no misfit: a person loads that key. When
// the file or its fit changes on the active replica, a snapshot carries the new key to the copies.
func (w *Worker) tryKeyFile(ctx context.Context) {
	if w.s.locked() {
		w.key = keyFile{}
	}
	if w.untilKeyTry(time.Now()) > 0 {
		return
	}
	before, newest, file := w.key, w.s.f.versions.Newest(), w.cfg.Keys.Path(w.cfg.ShareID)
	w.key = keyFile{tried: time.Now(), head: newest.GUID}
	info, err := os.Stat(file)
	if err != nil {
		return
	}
	w.key.modified = info.ModTime()
	if err := w.cfg.Engine.CheckKey(ctx, w.l.dataset(), file); errors.Is(err, zfs.ErrKey) {
		w.key.misfit = err
	} else if err != nil {
		w.key.misfit = before.misfit // nothing is known
	}
	replaced := !w.key.modified.Equal(before.modified) && (!before.modified.IsZero() || w.key.modified.After(newest.Creation.Add(time.Second)))
	if w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE && newest.GUID != 0 && (replaced || (w.key.misfit == nil) != (before.misfit == nil)) {
		w.renewals++
	}
}

// keyReport is the error of a replica whose key file does not fit.
func (w *Worker) keyReport() *tarnv1.ReplicaError {
	consequence := "the replica cannot be promoted"
	if !w.s.following() {
		consequence = "the share will not be served after the next start of this host"
	}
	file := w.cfg.Keys.Path(w.cfg.ShareID)
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE, Retrying: true,
		Message: fmt.Sprintf("%s: the key file does not fit, as after `zfs change-key`. Put the share's present key into %s; `zfs load-key -n -L %s %s` tries it",
			consequence, file, word("file://"+file), w.l.dataset()),
	}
}
