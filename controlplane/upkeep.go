package controlplane

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api"
	"tarn/controlplane/problem"
	"tarn/internal/extraspec"
	"tarn/internal/loop"
	"tarn/internal/sysdisk"
	tarnv1 "tarn/proto/tarn/v1"
)

// timerDelay is how long tarn-backup.timer may take to catch up after a boot.
const timerDelay = 20 * time.Minute

func (n *Node) upkeep() api.Upkeep {
	started := time.Now()
	return api.Upkeep{
		Address: n.cfg.Advertise, RenewEnded: n.cfg.Hosts.RenewEnded.Duration(), ScrubWithin: n.cfg.Hosts.ScrubWithin.Duration(),
		Others: func() []problem.NodeUpkeep { return *cmp.Or(n.othersUpkeep.Load(), new([]problem.NodeUpkeep)) },
		Own: func() problem.NodeUpkeep {
			_, _, authority := n.material.Dates()
			own := problem.NodeUpkeep{ID: n.id, Address: n.cfg.Advertise, AuthorityEnds: timestamppb.New(authority), Disk: sysdisk.Look(n.cfg.DataDir)}
			own.KeystoneError = *cmp.Or(n.keystoneError.Load(), new(string))
			if since, _ := NewestBackup(n.cfg.DataDir); !since.IsZero() && time.Since(since) > BackupPatience && time.Since(started) > timerDelay {
				own.Backup = &tarnv1.OverdueBackup{Since: timestamppb.New(since)}
			}
			return own
		},
	}
}

// watchKeystone checks Keystone twice a minute, so that its outage is known before a program needs it.
func (n *Node) watchKeystone(ctx context.Context) error {
	for n.keystone != nil && loop.Sleep(ctx, 30*time.Second) == nil {
		text := ""
		if err := n.keystone.Check(ctx); err != nil {
			text = strings.ToValidUTF8(fmt.Sprintf("%.300s", strings.Join(strings.Fields(err.Error()), " ")), "")
		}
		n.keystoneError.Store(&text)
	}
	return nil
}

// BackupPatience is how old the newest backup of the control plane may be.
const BackupPatience = 48 * time.Hour

// NewestBackup returns the time of the newest file that tarn-backup.service has saved below a node's data directory. If there
// is none, it is the time of that unit's first run, or zero if it has never run.
func NewestBackup(dataDir string) (at time.Time, exists bool) {
	dir := filepath.Join(dataDir, "backups")
	files, _ := os.ReadDir(dir) // an unreadable directory has no backup
	for _, f := range files {
		if info, err := f.Info(); err == nil && strings.HasSuffix(f.Name(), ".backup") && info.ModTime().After(at) {
			at, exists = info.ModTime(), true
		}
	}
	var made unix.Statx_t
	if !exists && unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_BTIME|unix.STATX_MTIME, &made) == nil {
		at = time.Unix(cmp.Or(made.Btime.Sec, made.Mtime.Sec), 0)
	}
	return at, exists
}

// Period is a setting such as "90d", "12h" or "off". The zero value asks for the default.
type Period time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *Period) UnmarshalText(text []byte) error {
	word := strings.ToLower(strings.TrimSpace(string(text)))
	if word == "off" || word == "0" {
		*p = -1
		return nil
	}
	d, err := extraspec.ParseAge(word)
	if *p = Period(cmp.Or(d, -1)); err != nil {
		return fmt.Errorf("%q is neither off nor a time such as 90d: %w", text, err)
	}
	return nil
}

// Duration returns 0 for "off".
func (p Period) Duration() time.Duration { return max(0, time.Duration(p)) }
