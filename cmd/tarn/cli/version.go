package cli

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
)

type versionCmd struct{}

func (versionCmd) Run(a *app) error {
	version, revision := a.Version, a.Revision
	if a.Output != "table" {
		return a.PrintMachine(a.stdout, map[string]string{
			"version": version, "revision": revision, "os": runtime.GOOS, "arch": runtime.GOARCH, "go": runtime.Version(),
		})
	}
	fmt.Fprintf(a.stdout, "tarn %s %s %s/%s %s\n", version, cmp.Or(revision, "-"), runtime.GOOS, runtime.GOARCH, runtime.Version())
	return nil
}

// buildInfo returns the version and the commit of this build. The version is release, or the Go
// module's version if release is empty.
func buildInfo(release string) (version, revision string) {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return cmp.Or(release, "unknown"), ""
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			revision = s.Value[:min(12, len(s.Value))]
		}
	}
	return cmp.Or(release, info.Main.Version), revision
}
