package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const kernelTable = "test/vm/suites"

// kernelRow is a row of kernelTable: the tests of one package, which run in a virtual machine.
type kernelRow struct{ name, pkg, run string }

func kernelRows(root string) (rows []kernelRow, err error) {
	text, err := os.ReadFile(filepath.Join(root, kernelTable))
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		switch f := strings.Fields(line); {
		case len(f) == 0 || strings.HasPrefix(f[0], "#"):
		case len(f) < 4:
			return nil, fmt.Errorf("%s: a row needs name, package, tests and time limit: %s", kernelTable, line)
		default:
			rows = append(rows, kernelRow{name: f[0], pkg: f[1], run: f[2]})
		}
	}
	return rows, nil
}

// allSuites returns the suites of this machine, and then one for each row of kernelTable.
func allSuites(root string) ([]suite, error) {
	rows, err := kernelRows(root)
	all := slices.Clone(suites)
	for _, row := range rows {
		all = append(all, suite{name: "kernel-" + row.name, installs: []string{"kernel"}, steps: []step{{command: "test/vm/test " + row.name}}})
	}
	return all, err
}
