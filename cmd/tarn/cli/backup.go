package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const backupLimits = "a backup is never promoted, reverted or served to clients; `tarn recover` brings it back as new datasets"

func (c *replicateCmd) printBackupPlan(w io.Writer, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	found := plan.GetPreview().GetFinding()
	fmt.Fprintf(w, "%s on %s (%s) becomes the backup %s, of type %s:\n", c.Dataset, req.GetFromHost(), bytesText(copiedBytes(found)), req.GetName(), plan.GetShareType())
	fmt.Fprintln(w, "  it gets snapshots, bookmarks and the properties tarn:*; its mounts and its other properties stay as they are")
	fmt.Fprintf(w, "  %s\n", backupLimits)
	if c.Recursive {
		printTreePlan(w, found.GetTree(), req.GetToHost())
		fmt.Fprintln(w, "  leave out swap, Docker's layers and roots that are rolled back at boot: --exclude PATTERN, or `zfs set tarn:exclude=on DATASET`")
	}
	if found.GetVolumeCount() > 0 {
		fmt.Fprintln(w, "  each snapshot of a thick volume needs the room for its data once more")
	}
	fmt.Fprintln(w, "  Proxmox refuses to roll a guest back while its disks have later snapshots or bookmarks, such as tarn's")
	if !strings.Contains(c.Dataset, "/") {
		fmt.Fprintln(w, "  if GRUB before 2.12 reads this pool itself, back up only the datasets below: a snapshot of the top one keeps it from booting")
	}
	if found.GetEncrypted() || slices.ContainsFunc(found.GetTree().GetFound(), (*tarnv1.TreeDataset).GetEncrypted) {
		fmt.Fprintln(w, "  encrypted datasets are sent as they are stored. Neither host needs a key, but a recovery does: keep them elsewhere, too")
	}
}

// arrival is a backup that a recovery brings: the records of its sources by the new names.
type arrival map[string]*tarnv1.RecordedDataset

// names returns the datasets, parents first.
func (all arrival) names() []string { return slices.Sorted(maps.Keys(all)) }

// tops returns the topmost datasets below a pool.
func (all arrival) tops() []string {
	return slices.DeleteFunc(all.names(), func(name string) bool {
		return !strings.Contains(name, "/") || strings.Count(name, "/") > 1 && all[path.Dir(name)] != nil
	})
}

// isHarmless reports whether a recorded property makes nothing appear on a host, and makes no program act.
func isHarmless(name string) bool {
	return !zfs.IsUserProperty(name) &&
		!slices.Contains([]string{zfs.PropMountpoint, zfs.PropCanMount, zfs.PropShareNFS, zfs.PropShareSMB, zfs.PropVolMode, "snapdev", zfs.PropKeyLocation}, name)
}

// steps returns the arguments of the zfs commands that replace a copy's settings by either the harmless properties or the others.
func (all arrival) steps(harmless bool) (steps [][]string) {
	names, having := all.names(), map[string][]string{}
	resets := []string{zfs.PropMountpoint, zfs.PropShareNFS, zfs.PropShareSMB, zfs.PropSystemdIgnore}
	if harmless {
		resets = []string{zfs.PropReadOnly, zfs.PropSetuid, zfs.PropDevices}
	}
	for _, dataset := range names {
		values := map[string]string{zfs.PropCanMount: "on"}
		if all[dataset].GetVolume() {
			if clear(values); !harmless && !slices.Contains(resets, zfs.PropVolMode) {
				resets = append(resets, zfs.PropVolMode)
			}
		}
		maps.Copy(values, all[dataset].GetProperties())
		for name, value := range values {
			if value == "0" && strings.HasSuffix(name, zfs.PropQuota) { // zfs set wants a word
				value = "none"
			}
			if isHarmless(name) == harmless && zfs.IsRecorded(name, value) && zfs.ValidateDataset(dataset) == nil {
				having[name+"="+value] = append(having[name+"="+value], dataset)
			}
		}
	}
	for _, name := range resets {
		for some := range slices.Chunk(all.tops(), namesPerCommand) {
			steps = append(steps, append([]string{"inherit", "-r", name}, some...))
		}
	}
	last := func(s string) int { return strings.Count(s[:min(len(s), 9)], zfs.PropCanMount+"=") } // before it, no other setting mounts
	for _, assignment := range slices.SortedFunc(maps.Keys(having), func(a, b string) int { return cmp.Or(last(a)-last(b), strings.Compare(a, b)) }) {
		for some := range slices.Chunk(having[assignment], namesPerCommand) {
			steps = append(steps, append([]string{"set", assignment}, some...))
		}
	}
	return steps
}

const namesPerCommand = 100

// setHarmless gives the datasets, which are on this machine, their harmless properties. It returns the steps that have failed.
func (all arrival) setHarmless(w io.Writer) (failed [][]string) {
	for _, args := range all.steps(true) {
		if _, err := runZFS(args...); err != nil {
			failed = append(failed, args)
			fmt.Fprintln(w, command.Printable(err.Error()))
		}
	}
	return failed
}

// printNextSteps prints the commands that root on host runs to use the datasets. unset are the harmless steps that are left.
func (all arrival) printNextSteps(w io.Writer, host string, unset [][]string) {
	printSteps := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(w, "# %s\n%s\n", title, strings.Join(lines, "\n"))
		}
	}
	printSteps("As root on "+host+": make the datasets writable, and give them their limits.", shellLines(unset))
	printSteps("As root on "+host+": unlock them, and let them inherit their keys again.", all.unlocking())
	printSteps("As root on "+host+", unless the originals are in use there: give them their former mountpoints and devices.\n"+
		"# They are then mounted by `zfs mount -a` and at boot, over whatever is there. `zfs set mountpoint=DIR` chooses another place.", shellLines(all.steps(false)))
}

func shellLines(steps [][]string) (lines []string) {
	for _, args := range steps {
		line := "zfs"
		for _, arg := range args {
			line += " " + fileWord(arg)
		}
		lines = append(lines, line)
	}
	return lines
}

// unlocking returns the commands that load the key of each former encryption root into all its datasets. Each has arrived as
// a root of its own.
func (all arrival) unlocking() (lines []string) {
	byRoot := map[string][]string{}
	var inherit [][]string
	for _, dataset := range all.names() {
		if root := all[dataset].GetKeyRoot(); root != "" {
			if byRoot[root] = append(byRoot[root], dataset); all[path.Dir(dataset)].GetKeyRoot() == root {
				inherit = append(inherit, []string{"change-key", "-i", dataset})
			}
		}
	}
	for _, root := range slices.Sorted(maps.Keys(byRoot)) {
		datasets := strings.TrimPrefix(shellLines([][]string{byRoot[root]})[0], "zfs ")
		if all[byRoot[root][0]].GetKeyFormat() == "passphrase" {
			lines = append(lines, "IFS= read -rsp "+fileWord("Passphrase of "+root+": ")+` P; for d in `+datasets+`; do printf '%s\n' "$P" | zfs load-key -L prompt "$d"; done; unset P`)
		} else {
			lines = append(lines, "read -rp "+fileWord("Key file of "+root+": ")+` F; for d in `+datasets+`; do zfs load-key -L "file://$F" "$d"; done`)
		}
	}
	return append(lines, shellLines(inherit)...)
}
