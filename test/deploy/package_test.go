package deploy

import (
	"cmp"
	"debug/elf"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"tarn/internal/testenv"
)

const tree = "../.." // of the whole repository

// run runs a program and returns its combined output.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// built is where the packages are put.
var built string

func TestMain(m *testing.M) {
	flag.StringVar(&built, "packages", "", "directory that keeps the packages for the next run")
	flag.Parse()
	os.Exit(func() int {
		temporary, err := os.MkdirTemp("", "tarn-deploy-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(temporary) //nolint:errcheck // of files that nobody else uses
		built = cmp.Or(built, temporary)
		defer printFailures()
		return m.Run()
	}())
}

// debs builds the package once per version.
func debs(t *testing.T, versions ...string) []string {
	t.Helper()
	testenv.Programs(t, "make", "go", "dpkg-deb")
	var files []string
	for _, v := range versions {
		dir := filepath.Join(built, v)
		if found, _ := filepath.Glob(filepath.Join(dir, "*.deb")); len(found) == 1 {
			files = append(files, found[0])
			continue
		}
		run(t, "make", "-C", tree, "deb", "DIST="+dir, "DEB_VERSION="+v)
		found, err := filepath.Glob(filepath.Join(dir, "tarn_"+v+"_*.deb"))
		if err != nil || len(found) != 1 {
			t.Fatalf("packages of version %s: %v, %v", v, found, err)
		}
		files = append(files, found[0])
	}
	return files
}

// The package has the program, the units, the identities, the documents and nothing that
// runs with rights it does not need.
func TestPackageContents(t *testing.T) {
	deb := debs(t, "1.0")[0]
	entries := map[string]string{} // mode and owner by path
	for line := range strings.Lines(run(t, "dpkg-deb", "--contents", deb)) {
		f := strings.Fields(line)
		entries[strings.TrimPrefix(f[5], ".")] = f[0] + " " + f[1]
	}
	want := map[string]string{
		"/usr/bin/tarn":                           "-rwxr-xr-x root/root",
		"/usr/lib/sysusers.d/tarn.conf":           "-rw-r--r-- root/root",
		"/usr/lib/tmpfiles.d/tarn.conf":           "-rw-r--r-- root/root",
		"/etc/tarn/":                              "drwxr-xr-x root/root",
		"/usr/share/tarn/alertmanager.yml":        "-rw-r--r-- root/root",
		"/usr/share/tarn/tarn.rules.yml":          "-rw-r--r-- root/root",
		"/usr/share/doc/tarn/reference/config.md": "-rw-r--r-- root/root",
		"/usr/share/doc/tarn/copyright":           "-rw-r--r-- root/root",
	}
	for _, file := range []string{
		"doc/tarn/deploying.md", "tarn/dashboard.json", "tarn/dashboard-share.json", "tarn/dashboard-host.json", "man/man1/tarn.1.gz",
		"bash-completion/completions/tarn", "zsh/site-functions/_tarn", "fish/vendor_completions.d/tarn.fish",
	} {
		want["/usr/share/"+file] = "-rw-r--r-- root/root"
	}
	for _, dir := range []struct{ from, to string }{
		{"deploy/systemd", "/usr/lib/systemd/system/"}, {"deploy/examples", "/usr/share/doc/tarn/examples/"}, {"deploy/fence", "/usr/share/tarn/fence/"},
	} {
		files, err := os.ReadDir(filepath.Join(tree, dir.from))
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			want[dir.to+f.Name()] = "-rw-r--r-- root/root"
		}
	}
	for path, mode := range want {
		if entries[path] != mode {
			t.Errorf("%s is %q in the package, want %q", path, entries[path], mode)
		}
	}
	for path, mode := range entries {
		if strings.ContainsAny(mode[:10], "sStT") || mode[0] != 'l' && mode[8] == 'w' || !strings.HasSuffix(mode, " root/root") {
			t.Errorf("%s has mode %s", path, mode)
		}
	}
	copyright := run(t, "sh", "-c", `dpkg-deb --fsys-tarfile "$1" | tar -xO ./usr/share/doc/tarn/copyright`, "sh", deb)
	for _, part := range []string{"Go's standard library\n\nCopyright", "github.com/hashicorp/raft v", "Mozilla Public License", "uplot, in the web pages\n\nThe MIT License"} {
		if !strings.Contains(copyright, part) {
			t.Errorf("copyright lacks %q", part)
		}
	}
	control := run(t, "dpkg-deb", "--info", deb)
	for _, field := range []string{"Package: tarn\n", "Version: 1.0\n", "Depends: systemd"} {
		if !strings.Contains(control, field) {
			t.Errorf("control file lacks %q:\n%s", field, control)
		}
	}
}

// Every example is a configuration that its daemon takes.
func TestExamplesAreValid(t *testing.T) {
	dir := t.TempDir()
	run(t, "dpkg-deb", "--extract", debs(t, "1.0")[0], dir)
	for _, kind := range []string{"controlplane", "agent", "client"} {
		out := run(t, filepath.Join(dir, "usr/bin/tarn"), "config", "check", filepath.Join(dir, "usr/share/doc/tarn/examples", kind+".toml"))
		if !strings.Contains(out, fmt.Sprintf("a valid %s configuration", kind)) {
			t.Errorf("%s.toml: %s", kind, out)
		}
	}
}

// checkProgram checks that a binary is statically linked and prints the given version.
func checkProgram(t *testing.T, path, version string) {
	t.Helper()
	file, err := elf.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for _, segment := range file.Progs {
		if segment.Type == elf.PT_INTERP || segment.Type == elf.PT_DYNAMIC {
			t.Errorf("%s is linked dynamically", path)
		}
	}
	if file.Section(".symtab") != nil || file.Section(".gopclntab") == nil {
		t.Errorf("%s has a symbol table, or lacks Go's table of functions", path)
	}
	if out := run(t, path, "--version"); !strings.HasPrefix(out, "tarn "+version+" ") {
		t.Errorf("--version prints %q, want version %s", out, version)
	}
}

func TestPackagedProgramIsStatic(t *testing.T) {
	dir := t.TempDir()
	run(t, "dpkg-deb", "--extract", debs(t, "1.0")[0], dir)
	checkProgram(t, filepath.Join(dir, "usr/bin/tarn"), "1.0")
}

// checkUnits checks that the units installed in dir refer to the program and the manual in prefix.
func checkUnits(t *testing.T, dir, prefix string) {
	t.Helper()
	units, _ := filepath.Glob(filepath.Join(dir, "lib/systemd/system/*.service"))
	if len(units) == 0 {
		t.Fatalf("no units in %s", dir)
	}
	for _, unit := range units {
		text := strings.ReplaceAll(run(t, "cat", unit), "\nExecStart=-", "\nExecStart=") // its failure is ignored
		program := "\nExecStart=" + prefix + "/bin/tarn "
		if filepath.Base(unit) == "tarn-mail@.service" {
			program = "/usr/sbin/sendmail "
		}
		for _, want := range []string{program, "\nDocumentation=file://" + prefix + "/share/doc/tarn/"} {
			if !strings.Contains(text, want) {
				t.Errorf("%s lacks %q", unit, want)
			}
		}
	}
}

func TestMakeInstall(t *testing.T) {
	testenv.Programs(t, "make", "go", "dpkg-deb")
	root := filepath.Join(t.TempDir(), "a root")
	run(t, "make", "-C", tree, "install", "VERSION=1.0", "DESTDIR="+root, "PREFIX=/opt/tarn")
	dir := filepath.Join(root, "opt/tarn")
	checkProgram(t, filepath.Join(dir, "bin/tarn"), "1.0")
	checkUnits(t, dir, "/opt/tarn")
	run(t, "test", "-d", filepath.Join(root, "etc/tarn"))

	packaged := t.TempDir()
	run(t, "dpkg-deb", "--extract", debs(t, "1.0")[0], packaged)
	const list = `find "$1" -type f -printf '%P %m\n' | sort`
	if got, want := run(t, "sh", "-c", list, "sh", dir), run(t, "sh", "-c", list, "sh", packaged+"/usr"); got != want {
		t.Errorf("make install has\n%s\nand the package has\n%s", got, want)
	}
}

// This test builds only the machine's architecture, because cross-compiling takes minutes.
func TestMakeDist(t *testing.T) {
	testenv.Programs(t, "make", "go", "tar", "sha256sum")
	dist, dir := t.TempDir(), t.TempDir()
	run(t, "make", "-C", tree, "dist", "VERSION=1.0", "DIST="+dist, "DIST_ARCHS="+runtime.GOARCH)
	checked := run(t, "env", "-C", dist, "LC_ALL=C", "sha256sum", "--check", "SHA256SUMS")
	for _, format := range []string{".deb", ".rpm", ".tar.gz"} {
		if strings.Count(checked, format+": OK\n") != 1 {
			t.Errorf("want one %s in SHA256SUMS:\n%s", format, checked)
		}
	}
	run(t, "tar", "-C", dir, "--strip-components=1", "-xzf", filepath.Join(dist, "tarn_1.0_linux_"+runtime.GOARCH+".tar.gz"))
	checkProgram(t, filepath.Join(dir, "bin/tarn"), "1.0")
	checkUnits(t, dir, "/usr/local")
}

// rpm passes its scripts the number of versions that will remain installed. An upgrade runs the
// scripts for removal too, with 1, and they must neither stop nor disable anything then.
func TestScriptsWithArgumentsOfRPM(t *testing.T) {
	m := newMachine(t, idle)
	for _, name := range []string{"postinst", "prerm", "postrm"} {
		m.write("/opt/"+name, run(t, "cat", filepath.Join(tree, "deploy/package", name)))
	}
	for _, kind := range []string{"sysusers", "tmpfiles"} {
		m.write("/usr/lib/"+kind+".d/tarn.conf", run(t, "cat", filepath.Join(tree, "deploy/package", kind+".conf")))
	}
	const enabled = "/etc/systemd/system/multi-user.target.wants/tarn-agent.service"
	m.write(enabled, "")
	m.write("/opt/bin/systemctl", "#!/bin/sh\necho $1\n")
	m.run("sh", "-ec", "chmod +x /opt/bin/systemctl; mkdir -p /run/systemd/system /etc/tarn; rm -f /usr/bin/deb-systemd-invoke")
	expect := func(scripts, verbs string) {
		t.Helper()
		out := m.run("sh", "-ec", "cd /opt; PATH=/opt/bin:$PATH; exec 2>/dev/null; "+scripts)
		if got := strings.Join(strings.Fields(out), " "); got != verbs {
			t.Errorf("%s: systemctl ran with %q, want %q", scripts, got, verbs)
		}
	}
	expect("sh postinst 1", "daemon-reload")
	m.directories()
	m.write("/var/lib/tarn/state", "kept")
	expect("sh postinst 2; sh prerm 1; sh postrm 1", "daemon-reload try-restart daemon-reload")
	m.run("test", "-e", enabled)
	expect("sh prerm 0; sh postrm 0", "stop stop daemon-reload")
	m.run("test", "!", "-e", enabled, "-a", "-s", "/var/lib/tarn/state")
}
