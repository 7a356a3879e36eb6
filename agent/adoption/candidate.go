// Package adoption decides whether an existing dataset can become a replica, and previews that. It changes nothing.
package adoption

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/mounts"
	"tarn/zfs"
)

// Candidate describes a dataset under the name that it has outside tarn: before its adoption, or after it
// is given back.
type Candidate struct {
	zfs.Dataset
	Marks inventory.Marks
	// Below is the name of one child dataset, or "".
	Below string
	// Stray means that the dataset is a replica in place that is not assigned to this host.
	Stray bool
	// InFstab means that /etc/fstab mounts the dataset at boot.
	InFstab bool
	// Empty means that the dataset is a container without snapshots.
	Empty bool
}

// Look reads a dataset that need not be tarn's. It returns nil if there is none. assigned returns the dataset of a
// replica on this host, or ""; it may be nil.
func Look(ctx context.Context, e datasethome.Engine, base, name string, assigned func(replicaID string) string) (*Candidate, error) {
	list, err := e.Datasets(ctx, name)
	switch {
	case errors.Is(err, zfs.ErrNotExist):
		return nil, nil
	case errors.Is(err, zfs.ErrInvalid) || err == nil && (len(list) == 0 || list[0].Name != name): // each engine has its way
		return &Candidate{Name: name, Volume: true}, nil
	case err != nil:
		return nil, fmt.Errorf("look at %s: %w", name, err)
	}
	c := &Candidate{Dataset: list[0], Marks: inventory.MarksOf(list[0])}
	if id := cmp.Or(inventory.HeldBy(c.Dataset, base), c.lostBy()); id != "" && assigned != nil {
		c.Stray = assigned(id) == ""
	}
	if inventory.IsContainer(c.Dataset) {
		versions, err := e.Versions(ctx, name)
		c.Empty = err == nil && len(versions) == 0
	}
	fstab, _ := os.ReadFile(mounts.FstabFile) // a host may have none
	c.InFstab = mountsAtBoot(string(fstab), name)
	if len(list) > 1 {
		c.Below = list[1].Name
	}
	return c, nil
}

// lostBy returns the replica that had begun to adopt the dataset under another name, or "".
func (c *Candidate) lostBy() string {
	if from := c.Local(naming.MarkFrom); c.Marks.Role != "" || from == "" || from == c.Name {
		return ""
	}
	return c.Marks.Replica
}

// mountsAtBoot reports whether the text of an fstab(5) mounts the dataset without being asked.
func mountsAtBoot(fstab, dataset string) bool {
	return slices.ContainsFunc(mounts.ParseFstab(fstab), func(l mounts.FstabLine) bool { return l.Source == dataset && !l.Has("noauto") })
}

// PathFor returns the path to claim for a dataset in place: the share's, or a default one if it has no mountpoint.
func PathFor(d zfs.Dataset, ofShare string) string {
	if ofShare == "" && d.Name != "" && (d.Mountpoint == "" || d.Mountpoint == "/"+d.Name) {
		return "/" + d.Name
	}
	return ofShare
}

const gib = int64(1) << 30

func ceilGiB(bytes int64) int64 { return (bytes + gib - 1) / gib }

// SizeGiB returns the size in GiB for an adopted share without a requested size: the largest of the
// dataset's quota, refquota and used space, and at least 1.
func SizeGiB(d *zfs.Dataset) int64 { return max(1, ceilGiB(max(d.Quota, d.RefQuota, d.Used))) }
