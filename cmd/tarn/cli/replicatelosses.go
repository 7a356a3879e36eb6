package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"tarn/cmd/tarn/command"
	tarnv1 "tarn/proto/tarn/v1"
)

// printMissedExclusions warns of the datasets that are copied although the user may think that they are not.
func (c *replicateCmd) printMissedExclusions(w io.Writer, found *tarnv1.ManageFinding) {
	for _, pattern := range found.GetUnmatchedExclusions() {
		fmt.Fprintf(w, "warning: --exclude %s matches no dataset. It is no regular expression, as syncoid's is: * stands for any text without /\n",
			shellWord(command.Printable(c.Dataset+"/"+pattern)))
	}
	for _, skip := range found.GetSyncoidSkips() {
		name, value, remedy := command.Printable(skip.GetDataset()), cmp.Or(strings.Join(skip.GetExceptOn(), ","), "false"), ""
		if skip.GetDataset() != c.Dataset {
			remedy = "; `zfs set tarn:exclude=on " + shellWord(name) + "` leaves it out, with the datasets below it"
		}
		fmt.Fprintf(w, "warning: %s is copied, although it has syncoid:sync=%s%s\n", name, command.Printable(value), remedy)
	}
	if more := int(found.GetSyncoidSkipCount()) - len(found.GetSyncoidSkips()); more > 0 {
		fmt.Fprintf(w, "warning: so are %d more; `zfs get -r syncoid:sync %s` lists them\n", more, shellWord(c.Dataset))
	}
}
