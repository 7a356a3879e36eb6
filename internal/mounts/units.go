package mounts

import (
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// bootTargets are those that each boot of a server reaches (bootup(7)).
var bootTargets = []string{"local-fs", "sysinit", "basic", "remote-fs", "multi-user", "graphical", "default"}

// enabledUnits returns the mount units that systemctl enable has linked in dir, and that each boot starts.
func enabledUnits(dir string) (all []FstabLine) {
	links, required := map[string]string{}, map[string]bool{}
	for _, kind := range []string{".wants", ".requires"} {
		found, _ := filepath.Glob(dir + "/*.target" + kind + "/*.mount") // the pattern is valid
		for _, link := range found {
			if !slices.Contains(bootTargets, strings.TrimSuffix(path.Base(path.Dir(link)), ".target"+kind)) {
				continue
			}
			name := path.Base(link)
			links[name] = link
			required[name] = required[name] || isVital(strings.TrimSuffix(path.Base(path.Dir(link)), ".requires"))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(links)) {
		file := path.Join(dir, name)
		if _, err := os.Stat(file); err != nil { // it is a package's
			file = links[name]
		}
		dropIns, _ := filepath.Glob(dir + "/" + strings.ReplaceAll(name, `\`, `\\`) + ".d/*.conf")
		if set := settingsOf(append([]string{file}, dropIns...)); set["Where"] != "" && !isConditional(set) {
			all = append(all, FstabLine{
				Unit: name, Source: path.Clean(set["What"]), Dir: path.Clean(set["Where"]),
				Type: set["Type"], Options: strings.Split(set["Options"], ","), Required: required[name],
			})
		}
	}
	return all
}

// isConditional reports whether systemd may skip a unit with these settings.
func isConditional(set map[string]string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(set)), func(key string) bool { return strings.HasPrefix(key, "Condition") })
}

// settingsOf returns the last value of each key in the files of a unit (systemd.syntax(7)).
func settingsOf(files []string) map[string]string {
	set := map[string]string{}
	for _, file := range files {
		text, _ := os.ReadFile(file) // systemd mounts nothing for a link without a file
		for line := range strings.Lines(strings.ReplaceAll(string(text), "\\\n", " ")) {
			key, value, _ := strings.Cut(line, "=") // a comment gives a key that nobody asks for
			set[strings.TrimSpace(key)] = strings.TrimSpace(value)
		}
	}
	return set
}
