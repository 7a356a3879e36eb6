package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// backupEvery is the time between two backups. Of those older than thinAfter, one a day stays.
	backupEvery = 6 * time.Hour
	thinAfter   = 48 * time.Hour
	// maxBackup is more than the backup of a million replicas takes.
	maxBackup = 4 << 30
	// backupName is the layout of a backup's file name.
	backupName = "2006-01-02T150405Z.backup"
	partFile   = "part"
)

// BackupReader is OperatorService.ReadBackup.
type BackupReader func(context.Context, *tarnv1.ReadBackupRequest) (*tarnv1.ReadBackupResponse, error)

// BackupPath returns the file of the backup that an Entry names.
func BackupPath(dir, name string) string { return filepath.Join(dir, backupsDir, name) }

// backups returns the times of the backups, oldest first.
func (g *Guard) backups() (all []time.Time) {
	files, _ := os.ReadDir(filepath.Join(g.cfg.Dir, backupsDir)) // the next download reports an unusable directory
	for _, f := range files {
		if at, err := time.Parse(backupName, f.Name()); err == nil {
			all = append(all, at)
		}
	}
	return all
}

// backUp fetches a backup if the newest is old, or does not know all complete replicas.
func (g *Guard) backUp(ctx context.Context, read BackupReader) error {
	have := g.backups()
	g.mu.Lock()
	now, known := g.now, maps.Clone(g.complete)
	due := len(have) == 0 || now.Sub(have[len(have)-1]).Abs() >= backupEvery
	for id, complete := range known {
		due = due || complete && g.ledger.Replicas[id].Backup == ""
	}
	g.mu.Unlock()
	if !due || time.Since(now).Abs() > time.Minute { // the cluster is silent
		return nil
	}
	name := time.Now().UTC().Format(backupName)
	err := g.download(ctx, read, name)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.noteAttempt(err, have); err != nil {
		return err
	}
	for id, complete := range known {
		if complete && g.complete[id] {
			g.ledger.Replicas[id].Backup = name
		}
	}
	g.save()
	return g.pruneBackups(now, g.backups())
}

// noteAttempt records the result of a download. have are the earlier backups. The caller holds g.mu.
func (g *Guard) noteAttempt(err error, have []time.Time) {
	since := cmp.Or(g.failing.GetSince(), timestamppb.Now())
	if len(have) > 0 {
		since = timestamppb.New(have[len(have)-1])
	}
	if g.failing = nil; err != nil {
		g.failing = &tarnv1.OverdueBackup{Since: since, Error: err.Error()}
	}
}

// OverdueBackup returns nil unless the last download has failed, and none has succeeded for two days.
func (g *Guard) OverdueBackup() *tarnv1.OverdueBackup {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.failing.GetSince().AsTime()) < 48*time.Hour {
		return nil
	}
	return g.failing
}

func (g *Guard) download(ctx context.Context, read BackupReader, name string) error {
	part := BackupPath(g.cfg.Dir, partFile)
	f, err := os.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(part) //nolint:errcheck // it is gone after a complete download
	piece, size := &tarnv1.ReadBackupResponse{}, int64(0)
	for n := uint64(0); err == nil && !piece.GetLast(); n++ {
		if piece, err = read(ctx, &tarnv1.ReadBackupRequest{Id: piece.GetId(), Piece: n}); err == nil {
			_, err = f.Write(piece.GetData())
		}
		if size += int64(len(piece.GetData())); size > maxBackup {
			err = fmt.Errorf("it has more than %d GiB", maxBackup>>30)
		}
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(part, BackupPath(g.cfg.Dir, name))
}

// pruneBackups thins the backups out, and removes those beyond the hold time. The last one that knows a replica
// stays as long as that replica's data.
func (g *Guard) pruneBackups(now time.Time, all []time.Time) (err error) {
	needed := map[string]bool{}
	for _, e := range g.ledger.Replicas {
		needed[e.Backup] = true
	}
	var newer time.Time
	for _, at := range slices.Backward(all) {
		slot, name := backupEvery, at.Format(backupName)
		if now.Sub(at) > thinAfter {
			slot = 24 * time.Hour
		}
		spare := !newer.IsZero() && (now.Sub(at) > g.cfg.Hold || at.Truncate(slot).Equal(newer.Truncate(slot)))
		if newer = at; spare && !needed[name] {
			err = errors.Join(err, os.Remove(BackupPath(g.cfg.Dir, name)))
		}
	}
	return err
}
