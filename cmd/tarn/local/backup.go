package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane"
	"tarn/controlplane/backup"
	"tarn/controlplane/client"
	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// BackupCmd is `tarn operator snapshot`, which saves, inspects and restores the control plane's state.
type BackupCmd struct {
	Save    stateSave    `cmd:"" help:"Save a control-plane backup: a file with all records of the cluster."`
	Inspect stateInspect `cmd:"" help:"Verify a control-plane backup and summarize its contents. Needs no cluster."`
	Restore stateRestore `cmd:"" help:"Restore a control-plane backup on a stopped node with an empty data directory."`
}

type stateSave struct {
	File string `arg:"" optional:"" help:"File to write. It must not exist." type:"path"`
	Into string `help:"Write the control-plane backup into this directory, named by its time in UTC, instead of to a given file." type:"path" placeholder:"DIR"`
	Keep int    `help:"With --into: number of files to keep, including the new one; 0 keeps all." placeholder:"N"`
}

// Run writes the backup to a temporary file beside the target, verifies it, and only then links it
// under its final name.
func (c *stateSave) Run(ctx context.Context, a *App, api *client.Client) error {
	if err := c.chooseName(time.Now()); err != nil {
		return err
	}
	if _, err := os.Lstat(c.File); err == nil {
		return command.Fail(command.ExitRefused, "%s exists", c.File).Next("choose another name: a control-plane backup is never overwritten")
	}
	// Sweep first, to free space. A failed sweep is reported but does not prevent the backup.
	swept := c.sweepParts()
	summary, err := c.save(ctx, api)
	if err != nil {
		return errors.Join(err, swept)
	}
	printed := printState(a, summary)
	removed, err := c.removeOld()
	if c.Into != "" && !a.Quiet {
		fmt.Fprintf(a.Stderr, "saved as %s; removed %s\n", c.File, command.Plural(removed, "older file"))
	}
	return errors.Join(printed, swept, err)
}

func (c *stateSave) save(ctx context.Context, api *client.Client) (summary backup.Summary, err error) {
	part, err := c.openPart()
	if err != nil {
		return summary, err
	}
	// Remove the file before closing it: once the lock is released, another process may use the name.
	defer func() { err = errors.Join(err, os.Remove(part.Name()), part.Close()) }()
	if summary, err = saveState(ctx, api, part); err != nil {
		return summary, err
	}
	// Unlike a rename, a link fails if another process has created the file meanwhile.
	if err := os.Link(part.Name(), c.File); err != nil {
		return summary, fmt.Errorf("save state: %w", err)
	}
	return summary, durable.SyncDir(filepath.Dir(c.File))
}

func saveState(ctx context.Context, api *client.Client, f *os.File) (backup.Summary, error) {
	if err := readBackup(ctx, api, f); err != nil {
		return backup.Summary{}, err
	}
	if err := f.Sync(); err != nil {
		return backup.Summary{}, fmt.Errorf("save state: %w", err)
	}
	return backup.Check(f)
}

// readBackup downloads a backup into f. It starts over if the node that serves the download loses
// leadership.
func readBackup(ctx context.Context, api *client.Client, f *os.File) error {
	const attempts = 5
	var err error
	for range attempts {
		if err = errors.Join(f.Truncate(0), rewind(f)); err != nil {
			return fmt.Errorf("save state: %w", err)
		}
		if err = readPieces(ctx, api, f); connect.CodeOf(err) != connect.CodeNotFound {
			return err
		}
	}
	return err
}

func readPieces(ctx context.Context, api *client.Client, w io.Writer) error {
	req := &tarnv1.ReadBackupRequest{}
	for {
		piece, err := api.Operator.ReadBackup(ctx, req)
		if err != nil {
			return err
		}
		if _, err := w.Write(piece.GetData()); err != nil {
			return fmt.Errorf("save state: %w", err)
		}
		if piece.GetLast() {
			return nil
		}
		req = &tarnv1.ReadBackupRequest{Id: piece.GetId(), Piece: req.GetPiece() + 1}
	}
}

func rewind(f *os.File) error {
	_, err := f.Seek(0, io.SeekStart)
	return err
}

type stateInspect struct {
	File string `arg:"" help:"Control-plane backup from tarn operator snapshot save." type:"path"`
}

func (c *stateInspect) Run(a *App) error {
	f, err := openState(c.File)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // opened read-only
	summary, err := backup.Check(f)
	if err != nil {
		return stateFailure(c.File, err)
	}
	return printState(a, summary)
}

func openState(path string) (*os.File, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, command.Fail(command.ExitNotFound, "%s does not exist", path)
	}
	if err != nil {
		return nil, fmt.Errorf("read saved state: %w", err)
	}
	return f, nil
}

func stateFailure(path string, err error) error {
	switch {
	case errors.Is(err, backup.ErrNewer):
		return command.Fail(command.ExitRefused, "%s: %w", path, err).Next("install the tarn that wrote it, or a newer one, and repeat")
	case errors.Is(err, backup.ErrDamaged):
		return command.Fail(command.ExitRefused, "%s: %w", path, err).Next("take an older control-plane backup; `tarn operator snapshot inspect` checks it")
	case errors.Is(err, controlplane.ErrClusterRuns):
		return command.Fail(command.ExitRefused, "%w", err).
			Next("`tarn runbook restoring the control plane` has the procedure")
	}
	return err
}

type stateRestore struct {
	File   string `arg:"" help:"Control-plane backup from tarn operator snapshot save." type:"path"`
	Config string `arg:"" name:"config" help:"controlplane.toml of the node. The node must be stopped and its data directory empty." type:"path"`
}

func (c *stateRestore) Run(ctx context.Context, a *App) error {
	cfg, err := controlplane.LoadConfig(c.Config)
	if err != nil {
		return command.Usage("%w", err).Next("tarn config check %s", c.Config)
	}
	cfg.Logger = a.Logger()
	f, err := openState(c.File)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // opened read-only
	done, err := controlplane.Restore(ctx, cfg, f)
	if err != nil {
		return stateFailure(c.File, err)
	}
	switch {
	case a.Quiet:
		return printState(a, done.Summary)
	case a.Output != "table":
		return a.PrintMachine(a.Stdout, done)
	}
	fmt.Fprintf(a.Stdout, "node %s has the records of index %d, of %s\n", done.NodeID, done.Index, command.LocalTime(done.TakenAt))
	for _, s := range done.Unasked {
		fmt.Fprintf(a.Stdout, "did not answer: %s at %s: it must never run with its old data again\n", s.ID, s.Address)
	}
	fmt.Fprintf(a.Stdout, "next: tarn controlplane %s; then start the other nodes with empty data directories and join = [%q]\n", c.Config, cfg.Advertise)
	return nil
}

func printState(a *App, s backup.Summary) error {
	if a.Quiet {
		fmt.Fprintln(a.Stdout, s.Index)
		return nil
	}
	if a.Output != "table" {
		return a.PrintMachine(a.Stdout, s)
	}
	w := tabwriter.NewWriter(a.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "cluster\t%s\n", command.Printable(s.Cluster))
	fmt.Fprintf(w, "taken at\t%s by node %s, tarn %s\n", command.LocalTime(s.TakenAt), command.Printable(s.NodeID), command.Printable(s.Version))
	fmt.Fprintf(w, "state\tindex %d, term %d, hash %.16s\n", s.Index, s.Term, command.Printable(s.Hash))
	fmt.Fprintf(w, "format\t%d, command version %d, %d bytes, checksum right\n", s.Format, s.CommandVersion, s.Size)
	fmt.Fprintf(w, "records\t%s\n", recordText(s.Records))
	for _, m := range s.Servers {
		fmt.Fprintf(w, "server\t%s at %s\n", command.Printable(m.ID), command.Printable(m.Address))
	}
	return w.Flush()
}

func recordText(records map[string]int) string {
	var parts []string
	for kind, n := range records {
		parts = append(parts, fmt.Sprintf("%s %d", kind, n))
	}
	if len(parts) == 0 {
		return "none"
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}
