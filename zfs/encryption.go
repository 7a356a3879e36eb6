package zfs

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
)

// encryptionSince is the first version that can send raw streams back to their origin without damaging
// it (OpenZFS commit 63a26454ba).
const encryptionSince = 202

// LoadKey loads the key of an encrypted dataset. ZFS reads it directly from file, an absolute path to
// 32 bytes, so the key never passes through this process. If a key is already loaded, LoadKey succeeds
// regardless of the file. It returns ErrKey if the file is missing, is not a key, or holds the wrong
// key.
func (h *Host) LoadKey(ctx context.Context, name, file string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "load_key", &err)()
	return h.loadKey(ctx, name, file)
}

// CheckKey tries a key file as LoadKey would, whether or not a key is loaded. It changes nothing.
func (h *Host) CheckKey(ctx context.Context, name, file string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "check_key", &err)()
	return h.loadKey(ctx, name, file, "-n")
}

func (h *Host) loadKey(ctx context.Context, name, file string, flags ...string) error {
	if err := h.allow(ctx, "load-key", name); err != nil {
		return err
	}
	if !filepath.IsAbs(file) || strings.ContainsAny(file, "\x00\n") {
		return &Error{Op: "load-key", Object: name, Class: ErrInvalid, Text: "the key file's path is not absolute"}
	}
	if !h.build.raw {
		return &Error{Op: "load-key", Object: name, Class: ErrUnsupported, Text: "this version has no encryption"}
	}
	_, err := h.run(ctx, "load-key", name, slices.Concat([]string{"load-key", "-L", "file://" + file}, flags, []string{name})...)
	var e *Error
	switch {
	case !errors.As(err, &e) || strings.Contains(e.Text, "Key already loaded"):
		return nil
	case strings.Contains(e.Text, "Incorrect key"):
		e.Next = "put the key of " + name + " into " + file + ": copy it from a host that has it"
	case errors.Is(e, ErrKey):
		e.Next = "look at " + file + ": it has to be the 32 bytes of the key"
	}
	return e
}
