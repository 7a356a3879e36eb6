package zfs

import (
	"fmt"
	"strings"
	"testing"
)

func TestQuietSince(t *testing.T) {
	// Each group is NUMBER STATE DIRTY WRITTEN. Its birth is ten times its number.
	for groups, want := range map[string]bool{
		"4 C 9 9, 5 C 0 0, 6 O 0 0":          true,
		"5 C 0 0, 6 C 0 0, 7 C 0 0, 8 O 0 0": true,
		"5 C 0 9, 6 O 0 0":                   false, // its figures came late
		"5 C 0 0, 6 C 9 0, 7 C 0 0, 8 O 0 0": false,
		"5 C 0 0, 6 C 0 9, 7 C 0 0, 8 O 0 0": false,
		"5 C 0 0, 6 S 0 0, 7 O 0 0":          false, // a slow or suspended pool
		"5 C 0 0, 6 O 0 0, 7 O 0 0":          false,
		"5 C 0 0, 7 C 0 0, 8 O 0 0":          false,
		"6 C 0 0, 7 O 0 0":                   false, // the history is too short
		"5 C 0 0":                            false,
		"":                                   false,
	} {
		history := "txg birth state ndirty nread nwritten reads writes otime qtime wtime stime\n"
		for group := range strings.SplitSeq(groups, ", ") {
			if f := strings.Fields(group); len(f) > 0 {
				history += fmt.Sprintf("%s %[1]s0 %s %s 7 %s 1 0 1 1 1 1\n", f[0], f[1], f[2], f[3])
			}
		}
		if _, quiet := quietSince(history, txgID{"5", "50"}); quiet != want {
			t.Errorf("%s: quiet is %v", groups, quiet)
		}
		if _, quiet := quietSince(history, txgID{"5", "51"}); quiet {
			t.Errorf("%s: quiet after another import", groups)
		}
	}
}
