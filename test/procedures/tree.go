package procedures

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// Machines are servers on one switch.
type Machines interface {
	// Boot starts new servers, at their Address and with the pool tank. /opt has the package, and /opt/released that of
	// the last release.
	Boot(names ...string)
	// Try runs a script as root, and stops at its first error.
	Try(name, script string) (string, error)
	// Off cuts the power.
	Off(name string)
	On(name string)
}

// Site is where the procedures run.
type Site struct {
	Machines Machines
	// Client is the machine of the NFS clients, and Interface its link to the switch.
	Client, Interface string
	// Kernel is set with the kernel's ZFS and NFS.
	Kernel bool
	// Tune runs on each server at home once it is set up.
	Tune string
	// Patience is how long a condition may take.
	Patience time.Duration
}

// The off-site host, and the servers at home. s3 comes later.
const box, s1, s2, s3 = "s8", "s1", "s2", "s3"

// Address returns the address of a server.
func Address(name string) string { return "192.0.2." + name[1:] }

// tree is the share srv in its present state.
type tree struct {
	Site
	t        *testing.T
	settings []setting
	// hosts are the servers at home that run.
	hosts  []string
	active string
	// unexported is set once the active host has no exports.
	unexported bool
	token      string // that was printed last
	// said has the output of the present procedure.
	said string
	// told has the facts that were found wrong.
	told map[string]bool
}

// Run sets the tree up, and takes it on a journey.
func Run(t *testing.T, site Site, journey Journey) {
	r := &tree{Site: site, t: t, hosts: []string{s1, s2}, active: s1, told: map[string]bool{}}
	r.settings = slices.DeleteFunc(slices.Clone(settings), func(s setting) bool { return !s.site.includes(site) })
	if journey[0] == "upgrade" {
		r.setUp("/opt/released")
	} else {
		r.setUp("/opt")
		r.check("the setup")
	}
	for _, name := range journey {
		begun := time.Now()
		r.said = ""
		procedures[name](r)
		r.check(name)
		t.Logf("%s has taken %s", name, time.Since(begun).Round(time.Second))
	}
}

func (r *tree) setUp(packages string) {
	r.sh(r.Client, "for a in "+staff+" "+clerk+" "+former+"; do ip address add $a/24 dev "+r.Interface+"; done")
	r.Machines.Boot(s1, s2)
	r.prepare(packages, s1, s2)
	r.sh(s1, "truncate -s 4G /var/usb; zpool create usb /var/usb; zfs create tank/srv; fill .")
	var flags string
	for _, s := range r.settings {
		for _, d := range s.datasets {
			r.sh(s1, "zfs create tank/srv/"+d+"; fill "+d)
		}
	}
	for _, s := range r.settings {
		r.sh(s1, s.before)
		flags += " " + s.flags
	}
	r.sh(s1, "tarn setup --pool tank")
	r.sh(s2, "tarn setup --join TOKEN --pool tank")
	r.sh(s1, r.Tune)
	r.sh(s2, r.Tune)
	if !r.Kernel {
		r.addOffsiteHost(packages)
	}
	r.sh(s1, "tarn replicate -r tank/srv --to s2"+flags)
	for _, s := range r.settings {
		r.sh(s1, s.after)
		r.sh(s2, s.onCopy)
	}
	r.sh(s1, "tarn operator snapshot save /root/backup")
	for _, s := range r.settings {
		r.sh(s1, s.afterBackup)
	}
}

func installFrom(dir string) string {
	return "rm -f /var/lib/man-db/auto-update; dpkg -i " + dir + "/tarn_*.deb"
}

// prepare gives new servers the package, and runs the onEachHost of the settings.
func (r *tree) prepare(packages string, hosts ...string) {
	for _, host := range hosts {
		r.sh(host, installFrom(packages))
		for _, s := range r.settings {
			r.sh(host, s.onEachHost)
		}
	}
}

// addOffsiteHost lets a new host offer a part of the tree, which another tool has pulled.
func (r *tree) addOffsiteHost(packages string) {
	r.Machines.Boot(box)
	r.sh(box, installFrom(packages))
	for _, member := range []string{"", "/team"} {
		stream := r.try(s1, "zfs snapshot tank/srv"+member+"@pulled; zfs send tank/srv"+member+"@pulled | gzip | base64 -w0; echo")
		r.try(box, "echo "+strings.TrimSpace(stream)+" | base64 -d | gunzip | zfs receive -u tank/pulled"+member)
	}
	r.until(s1, "tarn setup --invite --offsite")
	r.sh(box, "tarn setup --join TOKEN --pool tank; tarn offsite take -r tank/pulled")
}

var token = regexp.MustCompile(`tarn1\.\S+`)

// sh runs a script that must succeed, and logs it. TOKEN in it stands for the last token.
func (r *tree) sh(machine, script string) string {
	r.t.Helper()
	if script == "" {
		return ""
	}
	out := r.try(machine, script)
	r.t.Logf("%s# %s\n%s", machine, script, out)
	return out
}

func (r *tree) try(machine, script string) string {
	r.t.Helper()
	out, err := r.attempt(machine, script)
	if err != nil {
		r.t.Fatalf("%s# %s\n%s", machine, script, out)
	}
	return out
}

func (r *tree) attempt(machine, script string) (string, error) {
	out, err := r.Machines.Try(machine, hostFunctions+strings.ReplaceAll(script, "TOKEN", r.token))
	if found := token.FindString(out); found != "" {
		r.token = found
	}
	r.said += out
	return out, err
}

// pause lies between two attempts.
const pause = 2 * time.Second

// until repeats a script until it succeeds.
func (r *tree) until(machine, script string) {
	r.t.Helper()
	for begun, tick := time.Now(), time.Tick(pause); ; <-tick {
		out, err := r.attempt(machine, script)
		if err == nil {
			r.t.Logf("%s# %s\n%s", machine, script, out)
			return
		}
		if time.Since(begun) > r.Patience {
			r.t.Fatalf("%s# %s\n%s\n%s", machine, script, out, r.status())
		}
	}
}

func (r *tree) status() string {
	out, _ := r.Machines.Try(r.active, "tarn status || true; tarn group show srv") // it only explains a failure
	return out
}

// differs takes a setting out of the fingerprint, if the procedure has said so in these words.
func (r *tree) differs(name, words string) {
	r.t.Helper()
	r.hasSaid(words)
	r.settings = slices.DeleteFunc(r.settings, func(s setting) bool { return s.name == name })
}

func (r *tree) hasSaid(words string) {
	r.t.Helper()
	if !strings.Contains(r.said, words) {
		r.t.Errorf("nothing has said %q", words)
	}
}
