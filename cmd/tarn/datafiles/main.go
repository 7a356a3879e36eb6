// Command datafiles copies the files that are installed beside the program: units, drop-ins, alert
// rules, .proto files and the manual. Run it at the root of the source tree, with the directory
// that stands for the installation prefix as its argument. deploy/package/stage calls it.
package main

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

const manualDir = "share/doc/tarn"

// locations maps files and directories of the source tree to paths below the prefix. If several
// entries cover a file, the longest applies.
var locations = map[string]string{
	"README.md":                    manualDir + "/overview.md",
	"docs":                         manualDir,
	"deploy/README.md":             manualDir + "/deploying.md",
	"CHANGELOG.md":                 manualDir + "/changelog.md",
	"CONTRIBUTING.md":              manualDir + "/contributing.md",
	"deploy/examples":              manualDir + "/examples",
	"test/faults.md":               manualDir + "/faults.md",
	"deploy/systemd":               "lib/systemd/system",
	"deploy/package/sysusers.conf": "lib/sysusers.d/tarn.conf",
	"deploy/package/tmpfiles.conf": "lib/tmpfiles.d/tarn.conf",
	// These are outside of share/doc, which minimal images leave out.
	"deploy/fence":                   "share/tarn/fence",
	"metrics/rules/tarn.rules.yml":   "share/tarn/tarn.rules.yml",
	"metrics/rules/alertmanager.yml": "share/tarn/alertmanager.yml",
	"metrics/dashboards/tarn.json":   "share/tarn/dashboard.json",
	"metrics/dashboards/share.json":  "share/tarn/dashboard-share.json",
	"metrics/dashboards/host.json":   "share/tarn/dashboard-host.json",
	"proto/tarn/v1":                  "share/tarn/proto/tarn/v1",
}

// substitutes gives the link target for source directories that are not installed as a whole.
var substitutes = map[string]string{"deploy": manualDir + "/deploying.md", "metrics": "share/tarn"}

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: datafiles DIR")
		os.Exit(2)
	}
	if err := copyAll(os.DirFS("."), os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "datafiles:", err)
		os.Exit(1)
	}
}

// copyAll copies everything in locations from the source tree into the directory prefix.
func copyAll(source fs.FS, prefix string) error {
	for root := range locations {
		err := fs.WalkDir(source, root, func(name string, entry fs.DirEntry, err error) error {
			installed := installedPath(name)
			if err != nil || entry.IsDir() || installed == "" {
				return err
			}
			data, err := fs.ReadFile(source, name)
			if err != nil {
				return err
			}
			if path.Ext(name) == ".md" {
				data = []byte(rewriteLinks(name, string(data)))
			}
			to := filepath.Join(prefix, installed)
			if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
				return err
			}
			return os.WriteFile(to, data, 0o644)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// installedPath returns the path below the prefix of a file or directory of the source tree, or ""
// if it is not installed.
func installedPath(name string) string {
	if path.Ext(name) == ".go" {
		return ""
	}
	for root := name; root != "." && root != "/"; root = path.Dir(root) {
		if to, ok := locations[root]; ok {
			return to + name[len(root):]
		}
	}
	return ""
}

// codeOrLink matches a code block, a code span, or a relative link with its text, path and anchor.
// Code is matched so that brackets in it are not mistaken for links.
var codeOrLink = regexp.MustCompile("(?ms:^```.*?^```)|`[^`\n]*`|" + `\[([^\[\]]*)\]\(([^()#:\s]+)(#[^()\s]*)?\)`)

// rewriteLinks adapts the relative links of a page to the installed layout. A link to a file that
// is not installed becomes plain text that names the file.
func rewriteLinks(page, text string) string {
	return codeOrLink.ReplaceAllStringFunc(text, func(match string) string {
		if match[0] == '`' {
			return match
		}
		parts := codeOrLink.FindStringSubmatch(match)
		label, target, anchor := parts[1], path.Join(path.Dir(page), parts[2]), parts[3]
		installed := installedPath(target)
		if installed == "" {
			installed = substitutes[target]
		}
		relative, err := filepath.Rel(path.Dir(installedPath(page)), installed)
		switch {
		case installed != "" && err == nil:
			return "[" + label + "](" + relative + anchor + ")"
		case strings.Contains(label, target):
			return label + " (in the source tree)"
		}
		return label + " (`" + target + "` in the source tree)"
	})
}
