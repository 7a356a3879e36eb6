package zfs

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// encryptionSince is the first version that can send raw streams back to their origin without damaging
// it (OpenZFS commit 63a26454ba).
const encryptionSince = 202

// developmentPatch is the last number of a development build's version. X.Y.99 may lack the fixes of every X.Y.Z.
const developmentPatch = 99

// OwnKeyLocation, in place of a key file, stands for the dataset's keylocation. That must not be prompt.
const OwnKeyLocation = ""

// LoadKey loads the key of an encrypted dataset. ZFS reads it directly from file, an absolute path or
// OwnKeyLocation, so the key never passes through this process. If a key is already loaded, LoadKey succeeds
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
	if file != OwnKeyLocation && !filepath.IsAbs(file) || strings.ContainsAny(file, "\x00\n") {
		return &Error{Op: "load-key", Object: name, Class: ErrInvalid, Text: "the key file's path is not absolute"}
	}
	if !h.build.raw {
		return &Error{Op: "load-key", Object: name, Class: ErrUnsupported, Text: "this version has no encryption"}
	}
	if file != OwnKeyLocation {
		flags = append([]string{"-L", "file://" + file}, flags...)
	}
	_, err := h.run(ctx, "load-key", name, slices.Concat([]string{"load-key"}, flags, []string{name})...)
	var e *Error
	switch {
	case !errors.As(err, &e) || strings.Contains(e.Text, "Key already loaded"):
		return nil
	case file == OwnKeyLocation && errors.Is(e, ErrKey):
		e.Next = "look at the file that `zfs get keylocation " + name + "` names, or run `zfs load-key -L prompt " + name + "`"
	case strings.Contains(e.Text, "Incorrect key"):
		e.Next = "put the key of " + name + " into " + file + ": copy it from a host that has it"
	case errors.Is(e, ErrKey):
		e.Next = "look at " + file + ": it has to be the 32 bytes of the key, or the passphrase"
	}
	return e
}

// UnloadKey unloads the key of an encryption root, whose datasets must not be mounted. It succeeds if no key is loaded.
func (h *Host) UnloadKey(ctx context.Context, name string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "unload_key", &err)()
	if err := h.allow(ctx, "unload-key", name); err != nil {
		return err
	}
	_, err = h.run(ctx, "unload-key", name, "unload-key", name)
	if e, ok := errors.AsType[*Error](err); ok && strings.Contains(e.Text, "Key already unloaded") {
		return nil
	}
	return err
}

// KeyIsUnread reports whether a key was refused before ZFS could compare it, as with a file that is missing.
func KeyIsUnread(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && errors.Is(e, ErrKey) && !strings.Contains(e.Text, "Incorrect key")
}

// RefusesKey reports whether the error of a mount is the one for an outdated key. A key stays loaded when a stream brings
// the result of zfs change-key, and ZFS then refuses to mount with EACCES until it has been unloaded.
func RefusesKey(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && strings.Contains(strings.ToLower(e.Text), syscall.EACCES.Error())
}

// hasSafeDecryptingSends reads the output of zfs version. In older modules, a stream that is not raw can leave permanent
// errors in an encrypted source (OpenZFS issue 12014).
func hasSafeDecryptingSends(versions string) bool {
	_, module, _ := strings.Cut(versions, "zfs-kmod-")
	var major, minor, patch int
	if _, err := fmt.Sscanf(module, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return false
	}
	release := 100*major + minor
	if patch == developmentPatch { // any commit between the branching of X.Y and that of the next release
		return release > 203
	}
	return release > 203 || release == 203 && patch >= 3 || release == 202 && patch >= 8
}

// InheritsPoolKey reports whether the dataset is encrypted with the key of its pool's top dataset.
func (d Dataset) InheritsPoolKey() bool { return d.Encrypted && d.EncryptionRoot == poolOf(d.Name) }
