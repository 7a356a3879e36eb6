package config

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"syscall"
)

// isJournal reports whether systemd has connected w to the journal. systemd.exec(5) describes JOURNAL_STREAM.
func isJournal(w io.Writer) bool {
	f, isFile := w.(*os.File)
	if !isFile {
		return false
	}
	info, err := f.Stat()
	if err != nil {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
}

// journalHandler gives errors to a handler of their own.
type journalHandler struct {
	slog.Handler
	errors slog.Handler
}

// Handle implements slog.Handler.
func (h journalHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelError {
		return h.errors.Handle(ctx, r)
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h journalHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return journalHandler{h.Handler.WithAttrs(attrs), h.errors.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (h journalHandler) WithGroup(name string) slog.Handler {
	return journalHandler{h.Handler.WithGroup(name), h.errors.WithGroup(name)}
}

// errPriority gives each line the prefix of sd-daemon(3) for the priority err. slog writes a line in one call.
type errPriority struct{ journal io.Writer }

// Write implements io.Writer.
func (w errPriority) Write(line []byte) (int, error) {
	if _, err := w.journal.Write(append([]byte("<3>"), line...)); err != nil {
		return 0, err
	}
	return len(line), nil
}
