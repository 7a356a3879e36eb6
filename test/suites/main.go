// Command suites runs the gate and the suites that docs/internals/testing.md describes. The Makefile
// calls it from the root of the repository, and has built the tools in .tools/bin before.
//
//	suites gate            the steps that decide whether a change lands
//	suites run NAME...     the named suites
//	suites all             the gate without second tries, then every suite
//	suites needed COMMIT   suggests an hour of suites for the changes since COMMIT
package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// fixedSeed is the seed of the gate, and of the suites that draw no fresh one. make test has it, too.
const fixedSeed = 1

var errFailed = errors.New("a test has failed")

func main() {
	err := do(os.Args[1:])
	if err == nil {
		return
	}
	if !errors.Is(err, errFailed) { // the results have said that
		fmt.Fprintln(os.Stderr, "suites:", err)
	}
	os.Exit(1)
}

func do(args []string) error {
	all, err := allSuites(".")
	if err != nil {
		return err
	}
	r := &runner{dir: ".", out: os.Stdout, goTest: ".tools/bin/gotestsum --format standard-quiet --hide-summary skipped --"}
	switch {
	case slices.Equal(args, []string{"gate"}):
		r.secondTries = maxSecondTries
		return runAll(r, []suite{gate})
	case slices.Equal(args, []string{"all"}):
		return runAll(r, append([]suite{gate}, all...))
	case len(args) > 1 && args[0] == "run":
		named, err := find(all, args[1:])
		if err != nil {
			return err
		}
		return runAll(r, named)
	case len(args) == 2 && args[0] == "needed":
		return printNeeded(os.Stdout, ".", args[1])
	}
	return errors.New("usage: suites gate | run NAME... | all | needed COMMIT")
}

func find(all []suite, names []string) (found []suite, err error) {
	for _, name := range names {
		i := slices.IndexFunc(all, func(s suite) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no suite %q; there are: %s", name, strings.Join(namesOf(all), " "))
		}
		found = append(found, all[i])
	}
	return found, nil
}

func namesOf(all []suite) (names []string) {
	for _, s := range all {
		names = append(names, s.name)
	}
	return names
}

// runAll runs the suites in turn, and prints the results.
func runAll(r *runner, all []suite) error {
	if os.Geteuid() != 0 {
		return errors.New("the gate and the suites need root for pools and namespaces; make test does not")
	}
	var results []result
	for _, s := range all {
		seed, err := s.seed(os.Getenv("SEED"))
		if err != nil {
			return err
		}
		began := time.Now()
		results = append(results, r.runSuite(s, seed)...)
		fmt.Fprintf(r.out, "\n== %s took %s\n", s.name, time.Since(began).Round(time.Second))
	}
	if printResults(r.out, results); slices.ContainsFunc(results, result.failed) {
		return errFailed
	}
	return nil
}

// seed returns the seed for one run of the suite. The gate ignores the one that was asked for.
func (s suite) seed(asked string) (uint64, error) {
	switch {
	case asked != "" && s.name != gate.name:
		seed, err := strconv.ParseUint(asked, 10, 64)
		if err != nil || seed == 0 { // rapid takes 0 for none
			return 0, fmt.Errorf("SEED=%s is not a whole number above 0", asked)
		}
		return seed, nil
	case s.fresh:
		return max(rand.Uint64(), 1), nil
	}
	return fixedSeed, nil
}
