package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tarn/agent/keys"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Errors that keep a share out of service because of its encryption.
var (
	errNoKeys       = errors.New("the share is encrypted and this host has no key directory: set encryption.key_dir in its agent.toml")
	errKeyedClone   = errors.New("a share of an encrypted type cannot be made from a snapshot: a clone has no key of its own")
	errNotEncrypted = errors.New("the dataset is not encrypted, though the share's type says so: its data would lie open. Move it away, and restore or promote an encrypted replica")
	errInherited    = errors.New("the dataset inherits its encryption key: streams that come back would damage it")
	errEncrypted    = errors.New("the dataset has an encryption key of its own, and the share's type does not say tarn:encryption=on: its streams would lay the data open")
)

// Properties of an encrypted dataset. The cipher is explicit, so that it does not depend on the ZFS
// version that created the share.
const (
	cipher    = "aes-256-gcm"
	keyFormat = "raw"
)

// keyEvery is the interval between checks for a missing key file, and for a key that is loaded by hand into a locked
// active replica. keyCheck is the interval of that check for other replicas; it is long because each one starts a process.
const (
	keyEvery = 3 * time.Second
	keyCheck = 10 * time.Minute
)

// checkEncryption returns an error if the dataset's encryption does not match the share's type. Raw
// and plain streams cannot be mixed in one history, and an inherited key is damaged by streams that
// return to their origin. An unencrypted type accepts a dataset that inherits its key.
func (s *state) checkEncryption() error {
	ds := s.f.ds
	if ds == nil {
		return nil
	}
	own := ds.Encrypted && ds.EncryptionRoot == ds.Name
	switch {
	case !s.a.GetEncrypted() && own:
		return errEncrypted
	case s.a.GetPoolKey() && !ds.Encrypted:
		return errNotEncrypted
	case !s.a.GetEncrypted() || own:
		return nil
	case ds.Encrypted:
		return errInherited
	}
	return errNotEncrypted
}

// rekeyed reports whether zfs change-key has given the owner's dataset a key of its own, or has taken that away. Its files
// are as safe as before, so it is served. A clone inherits its key until a revert has promoted it, and does not count.
func (s *state) rekeyed() bool {
	role := s.a.GetRole()
	if role != tarnv1.Role_ROLE_ACTIVE && role != tarnv1.Role_ROLE_FENCED || s.f.moved != nil {
		return false
	}
	err := s.checkEncryption()
	return (errors.Is(err, errEncrypted) || errors.Is(err, errInherited)) && s.kind() == ""
}

// ownsKey reports whether the dataset is, or will be, an encryption root.
func (s *state) ownsKey() bool { return s.a.GetEncrypted() != s.rekeyed() }

// streamsStopped reports whether the owner sends nothing, because its streams would take the data out of their new key.
func (s *state) streamsStopped() bool { return s.rekeyed() && s.ownsKey() }

// withKeyRemedy adds to an error of checkEncryption the command that undoes the change of the key.
func (w *Worker) withKeyRemedy(err error) string {
	name := display.ShellWord(w.l.dataset())
	switch {
	case errors.Is(err, errEncrypted):
		return fmt.Sprintf("%v. Nothing is copied until you run `zfs change-key -l -i %s` on its host", err, name)
	case !errors.Is(err, errInherited):
		return err.Error()
	case w.cfg.Keys != nil && w.cfg.Keys.Check(w.cfg.ShareID) == nil:
		location := display.ShellWord("keylocation=file://" + w.cfg.Keys.Path(w.cfg.ShareID))
		return fmt.Sprintf("%v. Give it its key back on its host: `zfs change-key -l -o keyformat=raw -o %s %s`", err, location, name)
	}
	return fmt.Sprintf("%v. Give it a key of its own on its host: `zfs change-key -l -o keyformat=passphrase %s`", err, name)
}

// rekeyedReport returns the error report for an owner that is served with another kind of key than its share's.
func (w *Worker) rekeyedReport() *tarnv1.ReplicaError {
	message := w.withKeyRemedy(w.s.checkEncryption())
	return &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, Message: message, Retrying: true}
}

// loadKeyRules returns the rules that load the key of an active replica. They are barriers, because no
// later rule can succeed without the key.
func loadKeyRules(s *state) []rule {
	return []rule{
		must(s.locked() && s.keyErr == nil, do(doLoadKey)),
		must(s.locked(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE, s.keyErr)),
	}
}

// encryptionRule returns the rule that refuses a dataset whose encryption does not match the share's type, unless it
// is rekeyed.
func encryptionRule(s *state) rule {
	err := s.checkEncryption()
	return must(err != nil && !s.rekeyed(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, err))
}

// prepareEncryption creates the key file of an encrypted share and returns the properties for creating its
// dataset. The key is thus durable before any block is encrypted with it. For an unencrypted share it
// returns nil.
func (w *Worker) prepareEncryption() (map[string]string, error) {
	if !w.s.a.GetEncrypted() {
		return nil, nil
	}
	if err := w.cfg.Keys.Make(w.cfg.ShareID); err != nil {
		return nil, fmt.Errorf("make encryption key: %w", err)
	}
	return map[string]string{
		zfs.PropEncryption: cipher, zfs.PropKeyFormat: keyFormat, zfs.PropKeyLocation: "file://" + w.cfg.Keys.Path(w.cfg.ShareID),
	}, nil
}

// keySources returns the places from which the dataset's key may be loaded: the share's key file, and then its own
// keylocation. If there is none, the error says how to unlock it.
func (w *Worker) keySources() (sources []string, err error) {
	d, file := w.s.f.ds, ""
	if err = errNoKeys; w.cfg.Keys != nil {
		check := w.cfg.Keys.CheckText
		if d.KeyFormat == keyFormat {
			check = w.cfg.Keys.Check
		}
		if file, err = w.cfg.Keys.Path(w.cfg.ShareID), check(w.cfg.ShareID); err == nil {
			sources = append(sources, file)
		}
	}
	if w.hasOwnKeyLocation() {
		sources = append(sources, zfs.OwnKeyLocation)
	}
	switch {
	case len(sources) > 0:
		return sources, nil
	case d.KeyFormat != keyFormat && errors.Is(err, keys.ErrMissing):
		return nil, fmt.Errorf("the dataset is locked: run `zfs load-key %s` on its host as root. tarn unlocks it by itself if its passphrase is in %s, "+
			"a file of mode 0600", display.ShellWord(d.Name), file)
	}
	return nil, fmt.Errorf("the share's encryption key is not on this host: %w", err)
}

// hasOwnKeyLocation reports whether ZFS can read the dataset's key from another place than the share's key file.
func (w *Worker) hasOwnKeyLocation() bool {
	at := w.s.f.ds.KeyLocation
	return strings.Contains(at, "://") && (w.cfg.Keys == nil || at != "file://"+w.cfg.Keys.Path(w.cfg.ShareID))
}

// withKey calls use for each of the sources until it succeeds, and otherwise returns the first error.
func (w *Worker) withKey(ctx context.Context, sources []string, use func(ctx context.Context, dataset, file string) error) (first error) {
	for _, source := range sources {
		err := use(ctx, w.l.dataset(), source)
		if err == nil {
			return nil
		}
		first = cmp.Or(first, err)
	}
	return first
}

func (w *Worker) loadKey(ctx context.Context) error {
	sources, err := w.keySources()
	return cmp.Or(err, w.withKey(ctx, sources, w.cfg.Engine.LoadKey))
}

// mount mounts the dataset. If ZFS refuses its loaded key as outdated, it unloads that. The rules then load the
// present key, or say that it is missing.
func (w *Worker) mount(ctx context.Context) error {
	err := w.home().Mount(ctx, w.l.dataset())
	if !w.s.ownsKey() || !zfs.RefusesKey(err) {
		return err
	}
	if err := w.cfg.Engine.UnloadKey(ctx, w.l.dataset()); err != nil {
		return fmt.Errorf("unload the key from before zfs change-key: %w", err)
	}
	w.log.Info("unloaded a key from before zfs change-key", "dataset", w.l.dataset())
	if w.loadKey(ctx) != nil {
		return err
	}
	return w.home().Mount(ctx, w.l.dataset())
}
