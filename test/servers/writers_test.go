package servers

import (
	"encoding/base64"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"tarn/internal/testenv"
)

// export is a directory that the client writes through a mount of source. On the server it is dir.
type export struct{ name, source, below, dir string }

var (
	plain        = export{"plain", "s1:/tank/plain", "", "/tank/plain"}
	share        = export{"share", "s1:/tank/home", "", "/tank/home"}
	member       = export{"member", "s1:/tank/srv", "/ann", "/tank/srv/ann"}
	movingShare  = export{"share-address", "192.0.2.200:/home", "", "/tank/home"}
	movingMember = export{"member-address", "192.0.2.201:/srv", "/ann", "/tank/srv/ann"}
)

// hasLocks reports whether the export offers locks with a version of NFS.
func (e export) hasLocks(version string) bool {
	return version != "3" || strings.HasPrefix(e.source, "s1:")
}

var versions = []string{"3", "4.2"}

// writers are the programs of testdata/writer on the client, one for each export and version of NFS.
type writers struct {
	*site
	run     string // in the names of their files
	exports []export
}

func (e export) writer(version string) string { return e.name + "-" + version }

// write mounts the exports with hard mounts, and returns when each has been written.
func (s *site) write(exports ...export) *writers {
	s.t.Helper()
	program, err := os.ReadFile("testdata/writer")
	if err != nil {
		s.t.Fatal(err)
	}
	w := &writers{s, fmt.Sprint(time.Now().Unix()), exports}
	script := "pkill -9 -x perl || true; rm -rf /run/writers; mkdir /run/writers; base64 -d >/run/writer <<<" + base64.StdEncoding.EncodeToString(program)
	for _, e := range exports {
		for _, version := range versions {
			name, options := e.writer(version), "hard,timeo=100,vers="+version
			if !e.hasLocks(version) {
				options += ",nolock"
			}
			script += fmt.Sprintf("\nmkdir -p /mnt/%[1]s; grep -q ' /mnt/%[1]s ' /proc/mounts || mount -t nfs -o %[2]s %[3]s /mnt/%[1]s", name, options, e.source)
			script += fmt.Sprintf("\nsetsid -f perl /run/writer /mnt/%[1]s%[2]s %[1]s-%[3]s >/run/writers/%[1]s 2>&1", name, e.below, w.run)
		}
	}
	if out, err := s.machines(s.t.Context(), client.runs(script)...); err != nil {
		s.t.Fatalf("start the writers: %v\n%s", err, out)
	}
	w.goOn()
	return w
}

// goOn waits until each writer whose name matches a pattern has finished two more rounds. Without patterns all must.
func (w *writers) goOn(patterns ...string) {
	w.t.Helper()
	if len(patterns) == 0 {
		patterns = []string{"*-[34]*"}
	}
	w.sh(client, fmt.Sprintf(`cd /run/writers; declare -A had; rounds() { grep -c ^ok $1 || true; }
		for f in %[1]s; do had[$f]=$(rounds $f); done
		for f in %[1]s; do until [ $(rounds $f) -ge $((had[$f] + 2)) ]; do [ $SECONDS -lt %.0[2]f ] || { echo $f waits; exit 1; }; sleep 1; done; done`,
		strings.Join(patterns, " "), patience.Seconds()))
}

// wait fails unless the writers whose names match a pattern finish no round for ten seconds.
func (w *writers) wait(patterns ...string) {
	w.t.Helper()
	w.sh(client, fmt.Sprintf(`cd /run/writers; sleep 3; before=$(wc -l %[1]s); sleep 10; diff <(echo "$before") <(wc -l %[1]s) ||
		{ grep . %[1]s | sort | uniq -c; exit 1; }`, strings.Join(patterns, " ")))
}

// end stops the writers after they have gone on. It fails if one has seen an error, or if on lacks a line that one
// has written. It returns the writers that have lost their locks.
func (w *writers) end(on machine) (unlocked []string) {
	w.t.Helper()
	w.goOn()
	var locks, lines string
	for _, e := range w.exports {
		for _, version := range versions {
			name := e.writer(version)
			file := fmt.Sprintf("%s/%s-%s", e.dir, name, w.run)
			lines += fmt.Sprintf("for f in %[2]s.open %[2]s.named; do echo %[1]s $(wc -l <$f); done\n", name, file)
			if e.hasLocks(version) {
				locks += fmt.Sprintf(`grep -q " $(printf %%02x:%%02x:%%d $(stat -c '%%Hd %%Ld %%i' %s.locked)) " /proc/locks || echo %s`+"\n", file, name)
			}
		}
	}
	unlocked = strings.Fields(w.quiet(on, locks))
	said := w.quiet(client, `cd /run/writers; touch stop; while grep -L ^end *-[34]* | grep -q .; do sleep 1; done; grep . *-[34]*`)
	if strings.Contains(said, ":error") {
		w.t.Errorf("the writers have seen errors:\n%s", w.quiet(client, `cd /run/writers; grep :  *-[34]* | sort | uniq -c`))
		return unlocked
	}
	for line := range strings.Lines(w.quiet(on, lines)) {
		name, stored := "", 0
		_, _ = fmt.Sscan(line, &name, &stored)
		if written := strings.Count("\n"+said, "\n"+name+":ok"); stored < written {
			testenv.Broken(w.t, "%s has written %d lines, and its file has %d", name, written, stored)
		}
		if strings.Contains("\n"+said, "\n"+name+":lock") && !slices.Contains(unlocked, name) {
			unlocked = append(unlocked, name)
		}
	}
	w.t.Logf("lost their locks: %q", unlocked)
	return unlocked
}

// endWithLocks is end for an event through which the locks have to last wherever those of the plain export do.
func (w *writers) endWithLocks(on machine) {
	w.t.Helper()
	unlocked := w.end(on)
	for _, name := range unlocked {
		if version := name[strings.LastIndex(name, "-")+1:]; !slices.Contains(unlocked, plain.writer(version)) {
			w.t.Errorf("%s has lost its lock, and the plain export has not", name)
		}
	}
}

// endWithLocksOf is end for an event through which the NFSv4 locks of some exports have to last.
func (w *writers) endWithLocksOf(on machine, exports ...export) {
	w.t.Helper()
	unlocked := w.end(on)
	for _, e := range exports {
		if name := e.writer("4.2"); slices.Contains(unlocked, name) {
			w.t.Errorf("%s has lost its lock", name)
		}
	}
}

// isStale waits until a mount of the client gives its error.
func (s *site) isStale(dir string) {
	s.t.Helper()
	s.until(client, "! timeout -s KILL 20 touch "+dir+"/after 2>/run/said && grep Stale /run/said")
}

// quiet is sh without a line in the log.
func (s *site) quiet(m machine, script string) string {
	s.t.Helper()
	out, err := s.machines(s.t.Context(), m.runs(script)...)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}
