package cli

import (
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"tarn/agent/rootcmd"
)

// printNextSteps prints the commands that root on host runs to use the datasets. unset are the harmless steps that are left.
func printNextSteps(w io.Writer, all rootcmd.Arrival, host string, unset [][]string) {
	printSteps := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(w, "# %s\n%s\n", title, strings.Join(lines, "\n"))
		}
	}
	printSteps("As root on "+host+": make the datasets writable, and give them their limits.", shellLines(unset))
	printSteps("As root on "+host+": unlock them, and let them inherit their keys again.", unlocking(all))
	printSteps("As root on "+host+", unless the originals are in use there: give them their former mountpoints and devices.\n"+
		"# They are then mounted by `zfs mount -a` and at boot, over whatever is there. `zfs set mountpoint=DIR` chooses another place.", shellLines(all.Steps(false)))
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
func unlocking(all rootcmd.Arrival) (lines []string) {
	byRoot := map[string][]string{}
	var inherit [][]string
	for _, dataset := range all.Names() {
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
