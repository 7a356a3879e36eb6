package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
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
	host, d, err := findVolume(ctx, volume)
	if err != nil {
		return "", state, err
	}
	versions, err := host.Versions(ctx, d.Name)
	if name != "" {
		at = time.Time{}
	}
	snapshots := zfs.History(versions).Snapshots()
	if i := (asof.Query{At: at, Consistent: marked}).Pick(naming.States(snapshots, name)); i >= 0 {
		state = snapshots[i]
	}
	if err != nil || state.GUID == 0 {
		return "", state, cmp.Or[error](err, command.Fail(command.ExitNotFound, "%s has no such state", d.Name).Next("zfs list -t snapshot -o name,creation %s", command.FileWord(d.Name)))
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

// findVolume returns the volume with a name, or else the copy of such a one.
func findVolume(ctx context.Context, name string) (*zfs.Host, zfs.Dataset, error) {
	host, all, err := listDatasets(ctx)
	fit := slices.DeleteFunc(slices.Clone(all), func(d zfs.Dataset) bool { return !d.Volume || d.Name != name })
	if len(fit) == 0 {
		fit = slices.DeleteFunc(all, func(d zfs.Dataset) bool {
			return !d.Volume || d.Local(naming.MarkInert) == "" || properties.ParseRecorded(d.Local(zfs.PropRecorded)).Name != name
		})
	}
	var names []string
	for _, d := range fit {
		names = append(names, d.Name)
	}
	switch {
	case err != nil:
	case len(fit) == 0:
		err = command.Fail(command.ExitNotFound, "this machine has no volume %s, and no copy of one", name).Next("zfs list -t volume")
	case len(fit) > 1:
		err = command.Usage("this machine has several copies of %s", name).Next("name one of %s", command.SomeOf(names))
	default:
		return host, fit[0], obstacle(fit[0])
	}
	return nil, zfs.Dataset{}, err
}
