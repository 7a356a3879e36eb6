package inquiry

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path"
	"slices"
	"strings"

	"tarn/agent/barrier"
	"tarn/agent/conf"
	"tarn/agent/foreign"
	"tarn/agent/hostparts"
	"tarn/agent/treediff"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// addWays adds the ways to the datasets of an adoption that has no other obstacle.
func (e *Examiner) addWays(ctx context.Context, q *tarnv1.ManageQuestion, found *tarnv1.ManageFinding) error {
	server, err := foreign.Read(hostparts.KernelConfig(e.Export))
	if err != nil {
		return err
	}
	c, err := e.candidates(ctx, q, found)
	if err != nil {
		return fmt.Errorf("look for exports: %w", err)
	}
	datasets := wayDatasets(c)
	w := server.To(datasets, nil)
	if q.GetSecondary() && q.GetPath() != "" && !found.GetContainer() && q.GetPath() != found.GetMountpoint() {
		w.Exports = append(w.Exports, server.To([]foreign.Dataset{{Name: q.GetDataset(), Mountpoint: q.GetPath()}}, nil).GetExports()...)
	}
	for _, found := range w.GetExports() {
		if q.GetSecondary() && found.GetReach() == tarnv1.ExportReach_EXPORT_REACH_DIRECTORY {
			found.Grant.Unsupported = "" // it may be the mountpoint of a member, which this host does not know yet
		}
	}
	w.KernelServer, w.AnyPort = e.Export.Server == conf.ExportKernel, e.Export.AnyPort
	if !q.GetSecondary() {
		w.Members, w.Waiting, w.ProxmoxDisks = c.Members, c.Waiting, proxmoxDisks(c.Members)
		if dir := cmp.Or(found.GetPath(), found.GetMountpoint()); path.IsAbs(dir) {
			w.Barrier = barrier.Above(dir).Dir
		}
		foreign.AddPrefixes(ctx, w.GetExports(), net.DefaultResolver.LookupNetIP)
		w.Containers, _ = e.Targets.Unbound(ctx, "", mountpointsOf(datasets)) // a promotion looks again
	}
	foreign.FitReport(w)
	// Unrelated datasets may lie below the container of a copy.
	if found.Ways = w; w.GetKernelServer() && !(q.GetSecondary() && found.GetContainer()) {
		found.Obstacle = exportObstacle(w.GetExports())
		found.OnlyExports = found.GetObstacle() != ""
	}
	return nil
}

// candidates returns the datasets of an adoption. Each dataset in the tree of a copy may become one.
func (e *Examiner) candidates(ctx context.Context, q *tarnv1.ManageQuestion, found *tarnv1.ManageFinding) (c treediff.Candidates, err error) {
	root := q.GetDataset()
	if q.GetTree() != nil && !q.GetSecondary() {
		return e.TreeCandidates(ctx, root, found.GetContainer(), q)
	}
	if c.Datasets, err = e.Storage.Datasets(ctx, root); err != nil {
		return c, zfs.Ignore(err, zfs.ErrNotExist)
	}
	for i, d := range c.Datasets {
		if d.Name != root || !found.GetContainer() {
			c.Members = append(c.Members, d.Name)
		}
		if d.Name == root && !q.GetSecondary() { // it may have mountpoint=legacy
			c.Datasets[i].Mountpoint = cmp.Or(d.Mountpoint, found.GetPath())
		}
	}
	c.Properties, err = e.PoolOf(root).Exports(ctx, root)
	return c, err
}

func wayDatasets(c treediff.Candidates) (all []foreign.Dataset) {
	copied := map[string]bool{}
	for _, name := range slices.Concat(c.Members, c.Waiting) {
		copied[name] = true
	}
	for _, d := range c.Datasets {
		if !d.Volume {
			all = append(all, foreign.Dataset{Name: d.Name, Mountpoint: d.Mountpoint, Properties: c.Properties[d.Name], LeftOut: !copied[d.Name]})
		}
	}
	return all
}

func mountpointsOf(datasets []foreign.Dataset) (dirs []string) {
	for _, d := range datasets {
		if !d.LeftOut && d.Mountpoint != "" {
			dirs = append(dirs, d.Mountpoint)
		}
	}
	return dirs
}

// exportObstacle names the first export that a person has to end, or returns "". tarn itself switches off the properties
// of its datasets.
func exportObstacle(exports []*tarnv1.ForeignExport) string {
	for _, e := range exports {
		if e.GetHolder() == "" || e.GetReach() == tarnv1.ExportReach_EXPORT_REACH_CROSSMNT {
			text := display.Export(e) + ": " + display.WholeExportRemedy(e)
			return strings.ToValidUTF8(text[:min(len(text), treediff.LongestObstacle)], "")
		}
	}
	return ""
}

// proxmoxDisks returns the datasets that Proxmox mounts when it starts a container.
func proxmoxDisks(datasets []string) []string {
	if _, err := os.Stat("/etc/pve"); err != nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(datasets), func(name string) bool {
		return !strings.HasPrefix(path.Base(name), "subvol-") && !strings.HasPrefix(path.Base(name), "basevol-")
	})
}
