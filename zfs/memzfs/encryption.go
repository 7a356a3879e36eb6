package memzfs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"strings"

	"tarn/zfs"
)

// secret is the key state of an encrypted dataset. Its data are stored, snapshotted and sent as
// ciphertext, and can be decrypted only while the key is loaded.
type secret struct {
	fit  string // fingerprint of the key
	key  []byte // nil while it is not loaded
	root *dataset
}

func fingerprint(key []byte) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:])
}

// encrypt enables encryption on a new dataset if props ask for it, with the key file that they name.
func (d *dataset) encrypt(props map[string]string) error {
	if e := props[zfs.PropEncryption]; e == "" || e == "off" {
		return nil
	}
	key, err := readKey(strings.TrimPrefix(props[zfs.PropKeyLocation], "file://"))
	if err != nil || props[zfs.PropKeyFormat] != "raw" {
		return fail("create", d.name, zfs.ErrKey)
	}
	d.secret = &secret{fit: fingerprint(key), key: key, root: d}
	return nil
}

func readKey(file string) ([]byte, error) {
	key, err := os.ReadFile(file)
	if err == nil && len(key) != 32 {
		err = zfs.ErrKey
	}
	return key, err
}

// LoadKey reads the key of an encryption root.
func (h *Host) LoadKey(ctx context.Context, name, file string) error {
	return h.do(ctx, "load-key", name, func() error {
		d, err := h.get("load-key", name)
		switch {
		case err != nil:
			return err
		case d.secret == nil || d.secret.root != d:
			return fail("load-key", name, zfs.ErrInvalid)
		case d.secret.key != nil:
			return nil
		}
		key, err := readKey(d.keyFile(file))
		if err != nil || fingerprint(key) != d.secret.fit {
			return fail("load-key", name, zfs.ErrKey)
		}
		d.secret.key = key
		return nil
	})
}

// CheckKey verifies a key file without loading it.
func (h *Host) CheckKey(ctx context.Context, name, file string) error {
	return h.do(ctx, "check-key", name, func() error {
		d, err := h.get("check-key", name)
		if err != nil {
			return err
		}
		if key, err := readKey(d.keyFile(file)); err != nil || d.secret == nil || fingerprint(key) != d.secret.root.secret.fit {
			return fail("check-key", name, zfs.ErrKey)
		}
		return nil
	})
}

func (d *dataset) keyFile(file string) string {
	return cmp.Or(file, strings.TrimPrefix(d.props[zfs.PropKeyLocation], "file://"))
}

// UnloadKey unloads the key of an encryption root.
func (h *Host) UnloadKey(ctx context.Context, name string) error {
	return h.do(ctx, "unload-key", name, func() error {
		d, err := h.get("unload-key", name)
		switch {
		case err != nil:
			return err
		case d.secret == nil || d.secret.root != d:
			return fail("unload-key", name, zfs.ErrInvalid)
		case d.mounted:
			return fail("unload-key", name, zfs.ErrBusy)
		}
		d.secret.key = nil
		return nil
	})
}

// UnloadKeys simulates a reboot: it unmounts all datasets and unloads all keys.
func (h *Host) UnloadKeys() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.all {
		d.mounted = false
		if d.secret != nil {
			d.secret.key = nil
		}
	}
}

// crypt encrypts or decrypts data at an offset by XOR with the key.
func (d *dataset) crypt(text []byte, offset int) ([]byte, error) {
	if d.secret == nil {
		return text, nil
	}
	key := d.secret.root.secret.key
	if key == nil {
		return nil, fail("read", d.name, zfs.ErrKey)
	}
	out := make([]byte, len(text))
	for i, b := range text {
		out[i] = b ^ key[(offset+i)%len(key)]
	}
	return out, nil
}

func (d *dataset) locked() bool { return d.secret != nil && d.secret.root.secret.key == nil }

func (d *dataset) showKey(out *zfs.Dataset) {
	if d.secret != nil {
		out.Encrypted, out.KeyLoaded, out.EncryptionRoot = true, !d.locked(), d.secret.root.name
		out.KeyLocation, out.KeyFormat = cmp.Or(d.props[zfs.PropKeyLocation], "prompt"), "raw"
	}
}

// inheritKey makes a clone use the key of its origin.
func (d *dataset) inheritKey(origin *dataset) {
	if origin.secret != nil {
		d.secret = &secret{fit: origin.secret.fit, root: origin.secret.root}
	}
}

// becomeEncryptionRoot makes a promoted clone the encryption root in place of old. The key must then
// be loaded again.
func (d *dataset) becomeEncryptionRoot(old *dataset) {
	if d.secret != nil && d.secret.root == old {
		d.secret.root, d.secret.key = d, nil
		old.secret.root, old.secret.key = d, nil
	}
}

func (d *dataset) keyFingerprint() string {
	if d.secret == nil {
		return ""
	}
	return d.secret.fit
}
