package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/cmd/tarn/command"
	"tarn/internal/asof"
	"tarn/internal/loop"
	"tarn/zfs"
)

// CloneVolume makes a clone with a device of a volume's state: the one with a name, or else the newest at or before a
// time. With marked it chooses among the states of `tarn mark`.
func CloneVolume(ctx context.Context, volume, name string, at time.Time, marked bool) (clone string, state zfs.Version, err error) {
	if os.Geteuid() != 0 {
		return "", state, needsRoot("a device shows all files of its volume")
	}
	host, copies, err := findVolume(ctx, volume)
	if err != nil {
		return "", state, err
	}
	if name != "" {
		at = time.Time{}
	}
	d, state, err := volumeState(ctx, host, copies, asof.Query{At: at, Consistent: marked}, name)
	if err = cmp.Or(err, obstacle(d)); err != nil {
		return "", state, err
	}
	pool, _, _ := strings.Cut(d.Name, "/")
	clone = fmt.Sprintf("%s/tarn-device-%s", pool, state.GUID)
	err = host.Clone(ctx, state.FullName(), clone, map[string]string{zfs.PropVolMode: "dev", zfs.PropReadOnly: "off", naming.Exclude: "on"})
	if errors.Is(err, zfs.ErrExists) {
		err = command.Fail(command.ExitRefused, "that state has the device %s already, which may have been written to", zfs.VolumeDevice(clone)).Next("use it, or remove it first: zfs destroy %s", clone)
	}
	if err == nil && exists("/run/udev") { // without udev there are no links
		err = awaitLastingLink(ctx, clone)
	}
	return clone, state, err
}

// awaitLastingLink waits for the link of a clone's device. ZFS adds the device, and then removes it and adds it again
// to apply its volmode. So the first link may vanish for a moment.
func awaitLastingLink(ctx context.Context, clone string) error {
	if err := awaitLink(ctx, clone); err != nil {
		return err
	}
	_ = exec.CommandContext(ctx, "udevadm", "settle", "--timeout=30").Run() // the events of other devices may never end
	return awaitLink(ctx, clone)
}

func awaitLink(ctx context.Context, clone string) (err error) {
	for end := time.Now().Add(2 * time.Minute); err == nil && !exists(zfs.VolumeDevice(clone)); err = loop.Sleep(ctx, 200*time.Millisecond) {
		if time.Now().After(end) {
			return command.Fail(command.ExitUnavailable, "udev has not made the link %s", zfs.VolumeDevice(clone)).Next("`lsblk` shows the device; `zfs destroy %s` removes it", clone)
		}
	}
	return err
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// findVolume returns the volume with a name, or else the copy of such a one, and after it its copies that were put aside.
func findVolume(ctx context.Context, name string) (*zfs.Host, []zfs.Dataset, error) {
	host, all, err := listDatasets(ctx)
	var own, copies, aside []zfs.Dataset
	var names []string
	for _, d := range all {
		isCopy := d.Local(naming.MarkInert) != "" && properties.ParseRecorded(d.Local(zfs.PropRecorded)).Name == name
		switch {
		case !d.Volume:
		case d.Name == name:
			own = append(own, d)
		case isCopy && !isDivergent(d):
			copies, names = append(copies, d), append(names, d.Name)
		case (isCopy || d.Local(naming.MarkFormer) == name) && asof.WasServed(reasonOf(d)):
			aside = append(aside, d)
		}
	}
	if own == nil {
		own = copies
	}
	switch {
	case err != nil:
	case len(own)+len(aside) == 0:
		err = command.Fail(command.ExitNotFound, "this machine has no volume %s, and no copy of one", name).Next("zfs list -t volume")
	case len(own) > 1:
		err = command.Usage("this machine has several copies of %s", name).Next("name one of %s", command.SomeOf(names))
	}
	return host, append(own, aside...), err
}

// volumeState returns the state that a query selects among the results of findVolume, and its dataset.
func volumeState(ctx context.Context, host *zfs.Host, copies []zfs.Dataset, q asof.Query, name string) (holder zfs.Dataset, state zfs.Version, err error) {
	for _, d := range copies {
		snapshots, err := statesAmong(ctx, host.Versions, copies, d)
		if err != nil {
			return d, state, err
		}
		since, _ := time.Parse(time.RFC3339, d.Local(naming.MarkSince)) // zero unless it was put aside
		replaced := !isDivergent(copies[0]) && isDivergent(d) && !q.At.Before(since)
		if i := q.Pick(naming.States(snapshots, name)); i >= 0 && !replaced && snapshots[i].Creation.After(state.Creation) {
			holder, state = d, snapshots[i]
		}
	}
	if state.GUID == 0 {
		err = command.Fail(command.ExitNotFound, "%s has no such state", copies[0].Name).Next("zfs list -t snapshot -o name,creation %s", command.FileWord(copies[0].Name))
	}
	return holder, state, err
}
