package keys

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"tarn/internal/durable"
)

// Size is the length of a key in bytes (keyformat=raw in ZFS).
const Size = 32

// Classes of errors; test with errors.Is.
var (
	// ErrMissing means that the share has no key file on this host.
	ErrMissing = errors.New("key file is missing")
	// ErrUnusable means that the key file exists, but is not a key or is accessible to other users.
	ErrUnusable = errors.New("key file cannot be used")
	// ErrNotMade means that the key may be a person's own.
	ErrNotMade = errors.New("tarn is not known to have made the key")
)

// Store is a directory of key files. It is safe for concurrent use, by several
// processes too.
type Store struct{ dir string }

// Open returns the Store in dir, and creates the directory with mode 0700 if it is missing. It refuses
// a directory that other users can access.
func Open(dir string) (*Store, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("find key directory: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make key directory: %w", err)
	}
	info, err := os.Stat(dir)
	if err != nil {
		return nil, fmt.Errorf("look at key directory: %w", err)
	}
	if !info.IsDir() || info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("key directory %s has mode %v: make it a directory for its owner alone (chmod 700 %s): %w", dir, info.Mode(), dir, ErrUnusable)
	}
	return &Store{dir: dir}, nil
}

// Path returns the absolute path of a share's key file, whether or not it exists. share is an id, and
// so a single path element.
func (s *Store) Path(share string) string { return filepath.Join(s.dir, share+".key") }

// Check returns ErrMissing or ErrUnusable, wrapped with a remedy, if the share's key file cannot be
// used. nil means that the file has the right size and is private to its owner, not that it holds the
// right key.
func (s *Store) Check(share string) error { return s.check(share, true) }

// CheckText is Check for a passphrase or a key in hex, whose file may have any size.
func (s *Store) CheckText(share string) error { return s.check(share, false) }

func (s *Store) check(share string, raw bool) error {
	if err := checkID(share); err != nil {
		return err
	}
	path := s.Path(share)
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s: copy it there from a host that has it: %w", path, ErrMissing)
	case err != nil:
		return fmt.Errorf("look at key file: %w: %w", err, ErrUnusable)
	case !info.Mode().IsRegular() || raw && info.Size() != Size:
		return fmt.Errorf("%s is no file of %d bytes: copy it anew from a host that has it: %w", path, Size, ErrUnusable)
	case info.Mode().Perm()&0o077 != 0:
		return fmt.Errorf("%s can be read by others (mode %v): chmod 600 %s: %w", path, info.Mode().Perm(), path, ErrUnusable)
	}
	return nil
}

// Make creates a random key for the share, and returns once it is durable. An existing key is kept.
func (s *Store) Make(share string) error {
	if err := s.Check(share); !errors.Is(err, ErrMissing) {
		return err
	}
	key := make([]byte, Size)
	_, _ = rand.Read(key) // never fails
	defer clear(key)
	return s.Receive(share, key)
}

// Receive stores a key that tarn has made, and returns once it is durable. An existing key is kept.
func (s *Store) Receive(share string, key []byte) error {
	if err := s.Check(share); !errors.Is(err, ErrMissing) {
		return err
	}
	if len(key) != Size {
		return fmt.Errorf("a key of %d bytes: %w", len(key), ErrUnusable)
	}
	tmp, err := writeSynced(s.dir, key)
	if err != nil {
		return fmt.Errorf("write key: %w", err)
	}
	defer os.Remove(tmp) //nolint:errcheck // the key stays under its final name
	if err := s.record(share, key); err != nil {
		return fmt.Errorf("record that tarn has made the key: %w", err)
	}
	// Link instead of rename, so that a key that a concurrent caller has just created is not
	// overwritten.
	if err := os.Link(tmp, s.Path(share)); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("name key: %w", err)
	}
	if err := durable.SyncDir(s.dir); err != nil {
		return fmt.Errorf("make key durable: %w", err)
	}
	return s.Check(share)
}

// recordOf returns the name of the empty file that says that tarn has made a key. A key that a person puts in its place has another.
func (s *Store) recordOf(share string, key []byte) string {
	return filepath.Join(s.dir, fmt.Sprintf(".%s.%.16x.made", share, sha256.Sum256(key)))
}

func (s *Store) record(share string, key []byte) error {
	return os.WriteFile(s.recordOf(share, key), nil, 0o600)
}

// Give returns the key of a share for another host. With onlyMade, it returns ErrNotMade unless tarn is known to have made it.
func (s *Store) Give(share string, onlyMade bool) ([]byte, error) {
	if err := s.Check(share); err != nil {
		return nil, err
	}
	key, err := os.ReadFile(s.Path(share))
	if err != nil || !onlyMade {
		return key, err
	}
	if _, err := os.Stat(s.recordOf(share, key)); err != nil {
		clear(key)
		return nil, ErrNotMade
	}
	return key, nil
}

// checkID rejects share ids that would name a hidden file or a file outside of the directory.
func checkID(share string) error {
	if share == "" || share[0] == '.' || strings.ContainsAny(share, "/\x00") {
		return fmt.Errorf("share id %.100q names no key file: %w", share, ErrUnusable)
	}
	return nil
}

func writeSynced(dir string, data []byte) (name string, err error) {
	f, err := os.CreateTemp(dir, ".new-") // mode 0600
	if err != nil {
		return "", err
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		_ = os.Remove(f.Name())
		return "", err
	}
	return f.Name(), nil
}
