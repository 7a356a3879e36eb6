package replicate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A loaded key stays loaded after `zfs change-key`, and streams carry the change to the secondaries.
// The key file is therefore verified periodically, because it must be correct at the host's next
// start.

const (
	// keyRetryEvery is the interval between checks of a correct key file while no stream arrives.
	keyRetryEvery = time.Minute
	// keyRest makes the interval at least this many times as long as the last check took. Checking a passphrase is
	// slow on purpose, and the worker does nothing else meanwhile.
	keyRest = 10
)

// keyWatch is the state of the checks of an encrypted dataset's key.
type keyWatch struct {
	file     keyFile
	seen     time.Time // when the key's status was last read
	fetchAt  time.Time // before then, the source is not asked for the key again
	renewals uint64    // changes with each snapshot that is requested to replicate a changed key
	// belowEncrypted is the result of lookAbove, once lookedAbove is set.
	lookedAbove, belowEncrypted bool
}

// keyFile is the result of the last check of the key file.
type keyFile struct {
	tried    time.Time
	took     time.Duration
	head     zfs.GUID  // the newest snapshot at that time
	modified time.Time // of the file
	missing  bool
	misfit   error
}

// untilKeyTry returns the time until the key file must be checked again.
func (w *Worker) untilKeyTry(now time.Time) time.Duration {
	if w.s.a == nil || !w.s.needsKey() || w.s.f.ds == nil || w.s.locked() || w.cfg.Keys == nil {
		return keyRetryEvery
	}
	if w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE && (w.s.export == nil || !w.s.export.active) {
		return keyEvery // clients may be waiting, and checking a passphrase is slow on purpose
	}
	every := keyRetryEvery
	if w.key.file.missing || w.key.file.misfit != nil || w.s.following() && w.key.file.head != w.s.f.versions.Newest().GUID {
		every = keyEvery
	}
	return max(0, max(every, keyRest*w.key.file.took)-now.Sub(w.key.file.tried))
}

// tryKeyFile verifies the key file of a dataset whose key is loaded, if a check is due. A missing file
// is not an error, because an operator may load that key by hand. If the file or the result changes on
// the active replica, it requests a snapshot, which carries the new key to the secondaries.
func (w *Worker) tryKeyFile(ctx context.Context) {
	if w.s.locked() {
		w.key.file = keyFile{}
	}
	if w.untilKeyTry(time.Now()) > 0 {
		return
	}
	before, newest, file := w.key.file, w.s.f.versions.Newest(), w.cfg.Keys.Path(w.cfg.ShareID)
	w.key.file = keyFile{tried: time.Now(), head: newest.GUID}
	var sources []string
	if info, err := os.Stat(file); err == nil {
		w.key.file.modified, sources = info.ModTime(), []string{file}
	}
	if w.hasOwnKeyLocation() {
		sources = append(sources, zfs.OwnKeyLocation)
	}
	if w.key.file.missing = len(sources) == 0; w.key.file.missing {
		return
	}
	err := w.withKey(ctx, sources, w.cfg.Engine.CheckKey)
	if w.key.file.took = time.Since(w.key.file.tried); sources[0] == zfs.OwnKeyLocation && zfs.KeyIsUnread(err) {
		w.key.file.missing = true // such as on a stick that is plugged in only for a boot
		return
	} else if errors.Is(err, zfs.ErrKey) {
		w.key.file.misfit = err
	} else if err != nil {
		w.key.file.misfit = before.misfit // the check was inconclusive, so keep the last result
	}
	replaced := !w.key.file.modified.Equal(before.modified) && (!before.modified.IsZero() || w.key.file.modified.After(newest.Creation.Add(time.Second)))
	if w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE && newest.GUID != 0 && (replaced || (w.key.file.misfit == nil) != (before.misfit == nil)) {
		w.key.renewals++
	}
}

// keyReport returns the error report for a key file that does not unlock the dataset.
func (w *Worker) keyReport() *tarnv1.ReplicaError {
	consequence := "the replica cannot be promoted"
	if !w.s.following() {
		consequence = "the share will not be served after the next start of this host"
	}
	file := w.cfg.Keys.Path(w.cfg.ShareID)
	if w.key.file.modified.IsZero() {
		return &tarnv1.ReplicaError{
			Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE, Retrying: true,
			Message: fmt.Sprintf("%s: its keylocation %s gives no key that fits. Put the share's present key there, or into %s; `zfs load-key -n %s` tries it",
				consequence, w.s.f.ds.KeyLocation, file, display.ShellWord(w.l.dataset())),
		}
	}
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE, Retrying: true,
		Message: fmt.Sprintf("%s: the key file does not fit, as after `zfs change-key`. Put the share's present key into %s; `zfs load-key -n -L %s %s` tries it",
			consequence, file, display.ShellWord("file://"+file), w.l.dataset()),
	}
}
