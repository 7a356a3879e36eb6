package replicate

import (
	"context"
	"errors"
	"fmt"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Errors that keep a share out of service because of its encryption.
var (
	errNoKeys       = errors.New("the share is encrypted and this host has no key directory: set encryption.key_dir in its agent.toml")
	errKeyedClone   = errors.New("a share of an encrypted type cannot be made from a snapshot: a clone has no key of its own")
	errNotEncrypted = errors.New("the dataset is not encrypted, though the share's type says so: its data would lie open. Move it away, and restore or promote an encrypted replica")
	errInherited    = errors.New("the dataset inherits its encryption key: streams that come back would damage it. Give it a key of its own (zfs change-key), or move it away")
	errEncrypted    = errors.New("the dataset has an encryption key of its own, and the share's type does not say tarn:encryption=on: its streams would lay the data open")
)

// Properties of an encrypted dataset. The cipher is explicit, so that it does not depend on the ZFS
// version that created the share.
const (
	cipher    = "aes-256-gcm"
	keyFormat = "raw"
)

// keyEvery is the interval between checks for a missing key file. keyCheck is the interval between
// checks whether the key is loaded; it is long because each one starts a process.
const (
	keyEvery = 5 * time.Second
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
	case !s.a.GetEncrypted() || own:
		return nil
	case ds.Encrypted:
		return errInherited
	}
	return errNotEncrypted
}

// loadKeyRules returns the rules that load the key of an active replica. They are barriers, because no
// later rule can succeed without the key.
func loadKeyRules(s *state) []rule {
	return []rule{
		must(s.locked() && s.keyErr == nil, do(doLoadKey)),
		must(s.locked(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE, s.keyErr)),
	}
}

// encryptionRule returns the rule that refuses a dataset whose encryption does not match the share's type.
func encryptionRule(s *state) rule {
	err := s.checkEncryption()
	return must(err != nil, refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, err))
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

func (w *Worker) loadKey(ctx context.Context) error {
	return w.cfg.Engine.LoadKey(ctx, w.l.dataset(), w.cfg.Keys.Path(w.cfg.ShareID))
}
