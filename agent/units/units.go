// Package units starts and stops tarn-share@NAME.target, the systemd unit that is active while a share is
// mounted and writable on this host. Programs that use the share bind their units to it.
//
// Its state is two symbolic links for each started target, so that the dead-man needs no agent: NAME leads
// to the replica's id, and .ID back to NAME. The target refuses to start without the first.
//
// It needs root, and imports zfs for its errors and its search for containers.
package units

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/zfs"
)

// Targets are the targets of one host. The zero value does nothing.
type Targets struct {
	// Dir holds the links.
	Dir string
	// cgroups is the root of systemd's control groups.
	cgroups string
}

// linkDir is named in tarn-share@.target, too.
const linkDir = "/run/tarn-shares"

// OfHost returns the host's targets if systemd has started this process and has their unit file.
func OfHost() Targets {
	for _, dir := range []string{"/etc", "/usr/local/lib", "/usr/lib", "/lib"} {
		if _, err := os.Stat(dir + "/systemd/system/tarn-share@.target"); err == nil && os.Getenv("INVOCATION_ID") != "" {
			return Targets{Dir: linkDir, cgroups: zfs.CgroupRoot}
		}
	}
	return Targets{}
}

// maxInstance leaves room for the rest of a unit's name, which may have 255 bytes.
const maxInstance = 230

// escape returns a share's name as the instance of a unit. Unlike systemd-escape it keeps hyphens.
func escape(name string) string {
	var b strings.Builder
	for i, c := range []byte(name) {
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '_' || c == '-' || c == ':' || c == '.' && i > 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return b.String()
}

func unit(instance string) string { return "tarn-share@" + instance + ".target" }

// instanceOf returns the instance of the target that was started for a replica, or "".
func (t Targets) instanceOf(replica string) string {
	if t.Dir == "" || zfs.ValidateComponent(replica) != nil {
		return ""
	}
	instance, _ := os.Readlink(filepath.Join(t.Dir, "."+replica)) // no link, no target
	return instance
}

// Start starts the target of a replica, and does not wait for the bound units. A name that is too long, or
// whose target another replica on this host has, gets no target.
func (t Targets) Start(ctx context.Context, replica, name string) error {
	instance := escape(name)
	if err := zfs.ValidateComponent(replica); err != nil || t.Dir == "" {
		return err
	}
	if had := t.instanceOf(replica); had != "" && had != instance { // the share was renamed
		if err := t.Stop(ctx, replica); err != nil {
			return err
		}
	}
	if instance == "" || len(instance) > maxInstance {
		return nil
	}
	link := filepath.Join(t.Dir, instance)
	err := errors.Join(os.MkdirAll(t.Dir, 0o755), os.Symlink(replica, link))
	holder, _ := os.Readlink(link)
	switch {
	case holder == "":
		return fmt.Errorf("record %s: %w", unit(instance), err)
	case holder != replica:
		return nil
	case err != nil && t.instanceOf(replica) == instance && isActive(ctx, unit(instance)):
		return nil // another start would also start the bound units that an administrator has stopped
	}
	if err := os.Symlink(instance, filepath.Join(t.Dir, "."+replica)); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("record %s: %w", unit(instance), err)
	}
	_, err = systemctl(ctx, "start", "--no-block", unit(instance))
	return err
}

func isActive(ctx context.Context, name string) bool {
	_, err := systemctl(ctx, "is-active", name)
	return err == nil
}

// stopPatience is how long one call of Stop waits for bound units. It is short, because the caller has a lease to watch.
const stopPatience = time.Second

// Stop stops a replica's target with the units that are bound to it. It returns zfs.ErrBusy while they
// are stopping.
func (t Targets) Stop(ctx context.Context, replica string) error {
	instance := t.instanceOf(replica)
	if instance == "" {
		return nil
	}
	if err := remove(filepath.Join(t.Dir, instance)); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, stopPatience)
	defer cancel()
	_, err := systemctl(waiting, "stop", unit(instance))
	if waiting.Err() != nil { // systemd goes on without its client
		err = checkStopped(ctx, unit(instance))
	}
	if err != nil {
		return err
	}
	return remove(filepath.Join(t.Dir, "."+replica))
}

// checkStopped returns zfs.ErrBusy unless a unit has stopped. It first asks for the stop again, because systemctl
// may not have got that far on a slow machine.
func checkStopped(ctx context.Context, name string) error {
	_, err := systemctl(ctx, "stop", "--no-block", name)
	state, unread := systemctl(ctx, "show", "--value", "--property=ActiveState", name)
	if err = errors.Join(err, unread); err != nil || strings.TrimSpace(state) == "inactive" {
		return err
	}
	return &zfs.Error{Op: "stop", Object: name, Class: zfs.ErrBusy, Text: "the units that are bound to it are still stopping"}
}

// Kill stops a replica's target, and kills all processes of the units that are bound to it. Each answer of a loaded
// systemd takes seconds, so a unit is killed as soon as it is named. Once ctx has ended, Kill touches nothing more.
func (t Targets) Kill(ctx context.Context, replica string) error {
	instance := t.instanceOf(replica)
	if instance == "" || ctx.Err() != nil {
		return ctx.Err()
	}
	unlinked := remove(filepath.Join(t.Dir, instance))
	var stopped error
	var stopping sync.WaitGroup
	stopping.Go(func() { _, stopped = systemctl(ctx, "stop", "--no-block", unit(instance)) })
	running, err := runningBelow(ctx, unit(instance), func(names []string) {
		stopping.Wait() // otherwise systemd would restart the killed units
		if ctx.Err() == nil {
			killUnits(t.cgroups, names)
		}
	})
	stopping.Wait()
	if len(running) > 0 {
		_, err = systemctl(ctx, append([]string{"kill", "--signal=KILL"}, running...)...)
	}
	return errors.Join(unlinked, stopped, err)
}

// Unbound names the containers that have their own mount of one of the mountpoints, and that would go on after a stop of
// the replica's target.
func (t Targets) Unbound(ctx context.Context, replica string, mountpoints []string) ([]string, error) {
	return t.withoutBound(ctx, replica, zfs.Containers(mountpoints))
}

func (t Targets) withoutBound(ctx context.Context, replica string, all []zfs.Container) (labels []string, err error) {
	var bound []string
	if instance := t.instanceOf(replica); instance != "" && len(all) > 0 {
		if bound, err = runningBelow(ctx, unit(instance), func([]string) {}); err != nil {
			return nil, err
		}
	}
	for _, c := range all {
		if !slices.ContainsFunc(c.Units, func(name string) bool { return slices.Contains(bound, name) }) {
			labels = append(labels, c.Label)
		}
	}
	return labels, nil
}

// runningBelow returns the services, scopes and slices that run, and that stop with a unit by BindsTo= or PartOf=.
// It tells found of the units that each answer of systemd names, whether they run or not.
func runningBelow(ctx context.Context, top string, found func(names []string)) (running []string, err error) {
	for seen, next := []string{top}, []string{top}; len(next) > 0; {
		out, err := systemctl(ctx, append([]string{"show", "--property=Id,ActiveState,BoundBy,ConsistsOf"}, next...)...)
		if err != nil {
			return running, err
		}
		next = nil
		for block := range strings.SplitSeq(out, "\n\n") {
			p := parseProperties(block)
			hasProcesses := slices.Contains([]string{".service", ".scope", ".slice"}, filepath.Ext(p["Id"]))
			if hasProcesses && p["ActiveState"] != "inactive" && p["ActiveState"] != "failed" {
				running = append(running, p["Id"])
			}
			for name := range strings.FieldsSeq(p["BoundBy"] + " " + p["ConsistsOf"]) {
				if name = unquote(name); !slices.Contains(seen, name) {
					seen, next = append(seen, name), append(next, name)
				}
			}
		}
		found(next)
	}
	return running, nil
}

// unquote undoes the quoting with which systemctl show lists a name that has a backslash.
func unquote(name string) string {
	if inner, quoted := strings.CutPrefix(name, `"`); quoted {
		return strings.ReplaceAll(strings.TrimSuffix(inner, `"`), `\\`, `\`)
	}
	return name
}

func parseProperties(block string) map[string]string {
	all := map[string]string{}
	for line := range strings.Lines(block) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		all[name] = value
	}
	return all
}

func remove(link string) error {
	if err := os.Remove(link); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// callPatience is the timeout of one run of systemctl.
const callPatience = 2 * time.Minute

func systemctl(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, callPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "systemctl", append([]string{"--no-ask-password"}, args...)...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return string(out), nil
}
