package procedures

import (
	"cmp"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var procedures = map[string]func(*tree){
	"restart":                (*tree).restart,
	"reboot":                 (*tree).reboot,
	"promotion and back":     (*tree).promoteAndBack,
	"takeover and return":    (*tree).takeOverAndReturn,
	"revert":                 (*tree).revert,
	"new child":              (*tree).addChildren,
	"lost member":            (*tree).recoverMember,
	"Samba":                  (*tree).bindSamba,
	"work by hand":           (*tree).workByHand,
	"damaged node":           (*tree).replaceDamagedNode,
	"old system disk":        (*tree).forgetRecords,
	"new disks":              (*tree).changeDisks,
	"restored control plane": (*tree).restoreControlPlane,
	"drain":                  (*tree).drain,
	"host replace":           (*tree).replaceHost,
	"off-site recovery":      (*tree).recoverFromOffsite,
	"upgrade":                (*tree).upgrade,
	"deletion":               (*tree).delete,
	"leaving":                (*tree).leave,
}

// Journey names procedures that one tree goes through. An upgrade comes first, and one that ends s1 comes last.
type Journey []string

var chosen = flag.String("journey", "", "procedures of test/procedures to run instead, with commas between them")

// Journeys has each procedure.
func Journeys() []Journey {
	if *chosen != "" {
		return []Journey{strings.Split(*chosen, ",")}
	}
	return []Journey{
		{"restart", "promotion and back", "revert", "new child", "leaving"},
		{"reboot", "takeover and return", "restored control plane", "host replace"},
		{"upgrade", "new disks", "drain", "deletion"},
		{"lost member", "off-site recovery"},
		{"work by hand", "damaged node", "old system disk", "leaving"},
		{"Samba", "promotion and back", "takeover and return", "reboot"},
	}
}

// OnTheKernel is the journey of the slow, emulated servers.
func OnTheKernel() Journey {
	return strings.Split(cmp.Or(*chosen, "new child,work by hand,promotion and back,reboot,leaving"), ",")
}

func (r *tree) restart() {
	r.sh(s1, "systemctl restart tarn-agent")
	r.check("a restart of the agent")
	r.sh(s1, "systemctl stop tarn-agent tarn-helper tarn-deadman tarn-controlplane; systemctl start tarn-controlplane tarn-agent")
}

// off cuts the power of a server at home. zfs-fuse forgets writes that were only synced, so each pool gets a snapshot before.
func (r *tree) off(host string) {
	r.sh(host, "sync; for pool in $(zpool list -H -o name); do zfs snapshot $pool@$(date +%s); done")
	r.Machines.Off(host)
	r.hosts = slices.DeleteFunc(r.hosts, func(h string) bool { return h == host })
}

func (r *tree) on(host string) {
	r.Machines.On(host)
	r.hosts = append(r.hosts, host)
}

func (r *tree) reboot() {
	r.off(s1)
	r.on(s1)
}

func (r *tree) promote(host string) {
	r.until(host, "tarn promote srv --to "+host+"#tank --yes")
	r.active = host
}

func (r *tree) promoteAndBack() {
	r.promote(s2)
	r.check("a promotion")
	r.promote(s1)
}

// without leaves a setting out of one check. Its host is off.
func (r *tree) without(name string, check func()) {
	all := r.settings
	r.settings = slices.DeleteFunc(slices.Clone(all), func(s setting) bool { return s.name == name })
	check()
	r.settings = all
}

func (r *tree) takeOver() {
	r.off(s1)
	r.until(s2, "tarn takeover --s1-is-off")
	r.hasSaid("members of one instant")
	r.active = s2
}

func (r *tree) takeOverAndReturn() {
	r.takeOver()
	r.without("local copy", func() { r.check("a takeover") })
	r.on(s1)
	r.check("the return of the former owner")
	r.promote(s1)
}

func (r *tree) revert() {
	r.sh(s1, `tarn group snapshot srv --name good --wait; echo spoilt | tee /tank/srv/team/plan /tank/srv/hr/name
		tarn share revert srv good --yes --wait; tarn snapshot delete good --wait`)
}

// addChildren makes datasets below members that have settings of their own.
func (r *tree) addChildren() {
	r.sh(s1, "for d in hr/new docs/new vm/new ledger/new; do zfs create tank/srv/$d; fill $d; done")
	r.settings = append(r.settings, setting{
		name:   "new children",
		access: []access{{staff, "hr/new", nothing}, {staff, "docs/new", reads}, {staff, "vm/new", "0"}},
	}, setting{
		name:   "policies of new children",
		sights: []sight{{activeHost, "policy srv/ledger/new; policy srv/hr/new", ownPolicy + " " + groupPolicy}},
	})
}

// recoverMember follows "A lost dataset" for the members that have settings of their own.
func (r *tree) recoverMember() {
	lost := []string{"hr", "docs", "ledger", "small"}
	for _, m := range lost {
		r.sh(s1, "zfs set tarn:exclude=unmount tank/srv/"+m)
	}
	for _, m := range lost {
		do := strings.NewReplacer("NAME", m).Replace
		r.until(s1, do("tarn share list && ! tarn share show srv/NAME"))
		r.until(s1, do("! mountpoint /tank/srv/NAME && zfs destroy -r tank/srv/NAME"))
		r.until(s1, do("tarn recover srv/NAME --from s2 --into tank/NAME"))
		r.sh(s1, do("tarn share unmanage NAME --wait"))
		// zfs-fuse is busy for a moment after an unmount.
		r.until(s1, do("zfs list -rH -S name -o name tank/NAME | xargs -n1 zfs unmount || true; zfs rename tank/NAME tank/srv/NAME"))
		r.sh(s1, do("zfs list -rH -o name tank/srv/NAME | xargs -n1 zfs mount || true"))
	}
}

// workByHand renames a closed member and one with its own rules, there and back, and moves and destroys a new one.
func (r *tree) workByHand() {
	paused := func(dataset, command string) {
		r.until(s1, "tarn pause-exports tank/srv/"+dataset+" -- sh -c '"+command+"'") // zfs-fuse is busy for a moment after an unmount
	}
	r.sh(s1, "zfs create tank/srv/team/temp")
	for _, m := range []string{"hr", "docs"} {
		for _, names := range [][2]string{{m, m + "2"}, {m + "2", m}} {
			paused(names[0], r.rename("tank/srv/"+names[0], "tank/srv/"+names[1]))
			r.until(s1, "tarn share show srv/"+names[1]+" && tarn check")
		}
	}
	paused("team/temp", "zfs set mountpoint=/tank/srv/team/moved tank/srv/team/temp")
	r.until(s1, "tarn share show srv/team/temp | grep team/moved")
	paused("team/temp", "zfs destroy -r tank/srv/team/temp")
	r.sh(s1, "rmdir /tank/srv/team/temp /tank/srv/team/moved /tank/srv/hr2 /tank/srv/docs2 || true")
	r.until(s1, "tarn share list && ! tarn share show srv/team/temp")
}

// rename returns the commands that rename a mounted dataset. zfs-fuse may be too busy after each unmount of zfs rename.
func (r *tree) rename(from, to string) string {
	command := "zfs rename " + from + " " + to
	if r.Kernel {
		return command
	}
	return fmt.Sprintf("zfs unmount %s && until %s; do :; done && zfs list -rH -o name %s | xargs -n1 zfs mount", from, command, to)
}

// replaceDamagedNode follows "A damaged node" for two servers.
func (r *tree) replaceDamagedNode() {
	r.sh(s1, "systemctl stop tarn-controlplane; truncate -s 20000 /var/lib/tarn/raft/raft.db; systemctl start tarn-controlplane || true")
	r.until(s1, "{ tarn doctor || true; } | grep 'tarn runbook damaged node'")
	r.sh(s2, `systemctl stop tarn-controlplane
		runuser -u tarn -- tarn operator raft recover /etc/tarn/controlplane.toml --lost-for-good
		systemctl start tarn-controlplane; tarn setup --invite`)
	r.sh(s1, "tarn setup --rejoin TOKEN")
}

// forgetRecords gives the agent and its helper the files of a day before the tree, and reboots.
func (r *tree) forgetRecords() {
	r.sh(s1, `systemctl stop tarn-agent tarn-helper
		rm -rf /var/lib/tarn-helper/places.json /var/lib/tarn-helper/allowed.json /var/lib/tarn-agent/assignments /var/lib/tarn-agent/rights
		echo '{"tank": 1, "usb": 1}' >/var/lib/tarn-helper/serials.json`)
	r.reboot()
}

func (r *tree) changeDisks() {
	r.sh(s1, `truncate -s 8G /var/fresh; zpool create -m none fresh /var/fresh; systemctl stop tarn-agent
		zfs snapshot -r tank@move; zfs send -R tank@move >/var/stream; zfs receive -Fdu fresh </var/stream`)
	r.until(s1, "zpool export tank")
	r.until(s1, "zpool export fresh")
	r.sh(s1, "rm /var/tank; zpool import -d /var fresh tank; zfs inherit mountpoint tank; systemctl start tarn-agent")
	r.until(s1, "tarn status | grep 'tarn setup --reclaim tank'")
	r.sh(s1, "tarn setup --reclaim tank")
}

func (r *tree) restoreControlPlane() {
	r.sh(s2, "systemctl stop tarn-controlplane")
	r.sh(s1, "tarn restore /root/backup")
	r.sh(s2, "tarn setup --rejoin TOKEN")
}

// joins adds a new server.
func (r *tree) joins(host, invitation string) {
	r.Machines.Boot(host)
	r.prepare("/opt", host)
	r.sh(r.active, invitation)
	r.sh(host, "tarn setup --join TOKEN --pool tank")
	r.hosts = append(r.hosts, host)
}

func (r *tree) drain() {
	r.joins(s3, "tarn setup --invite")
	r.sh(s1, "tarn host drain s1 --dry-run || true")
	r.hasSaid("tank/srv/cache below it has no copy")
	r.sh(s1, "zfs set tarn:exclude=unmount tank/srv/cache")
	r.until(s1, "! mountpoint /tank/srv/cache && zfs rename tank/srv/cache tank/cache")
	r.sh(s1, "tarn replica delete srv/s1#usb --yes --wait; tarn host drain s1")
	r.differs("local copy", "has a local copy, which stays")
	r.until(s1, "! zfs list tank/srv")
	r.active = strings.TrimSpace(r.sh(s2, "copies | awk '{ print $4 }'"))
	r.check("a drain")
	r.promote(s3)
}

func (r *tree) replaceHost() {
	r.takeOver()
	r.joins(s3, "tarn setup --invite --lost s1")
	r.sh(s2, "tarn host replace s1 --to s3 --dry-run || true; tarn replica delete srv/s1#usb --force --yes")
	r.differs("local copy", "has a local copy, which stays")
	r.until(s2, "tarn host replace s1 --to s3 --yes")
	r.promote(s3)
}

// recoverFromOffsite follows "When home is lost", with the backup from before the denial.
func (r *tree) recoverFromOffsite() {
	r.sh(s1, "tarn replica resync srv/"+box+" --wait")
	safe := r.try(s1, "tar -cz -C /root backup -C /var/lib/tarn/pki ca.pem ca.key | base64 -w0; echo")
	r.off(s1)
	r.off(s2)
	r.Machines.Boot(s3)
	r.prepare("/opt", s3)
	r.hosts, r.active = []string{s3}, s3
	r.try(s3, "mkdir /root/safe; echo "+strings.TrimSpace(safe)+" | base64 -d | tar -xz -C /root/safe")
	r.sh(s3, "tarn setup --pool tank --name s1")
	_, advice, _ := strings.Cut(r.sh(s3, "tarn restore /root/safe/backup --ca /root/safe"), "address is new:\n")
	r.sh(box, strings.Split(advice, "\n")[0])
	r.until(s3, "tarn offsite recover "+box)
	r.differs("local copy", "s1#usb count as lost")
	if strings.Contains(r.sh(s3, "tarn message list"), "Member srv/docs lacks") { // it is newer than the backup
		r.differs("own rules", "its access rules")
	}
}

func (r *tree) upgrade() {
	for _, host := range []string{s2, s1, box} {
		r.sh(host, installFrom("/opt"))
		r.until(s1, "tarn share list")
	}
	r.until(s1, "tarn status >/tmp/status && ! grep 'command version' /tmp/status")
}

// delete ends the share, which gives its datasets back.
func (r *tree) delete() {
	r.sh(r.active, `for copy in $(tarn replica list --share srv -q | grep -v $(tarn replica show srv/active -q)); do
		tarn replica delete $copy --yes; done`)
	r.until(r.active, "tarn share delete srv --yes --wait")
	r.hosts, r.unexported = []string{r.active}, true
	for _, name := range []string{"policies", "policies of new children", "local copy", "taken off-site copy"} {
		r.differs(name, "zfs destroy")
	}
}

// leave ends tarn on the active host. Its plan has lines for /etc/exports, which only the kernel's server reads.
func (r *tree) leave() {
	plan := r.sh(s1, "tarn setup --leave --yes")
	r.hosts = []string{s1}
	for _, name := range []string{"policies", "policies of new children", "local copy", "taken off-site copy", "mail"} {
		r.differs(name, "share srv ends in the cluster")
	}
	if r.Kernel {
		lines := regexp.MustCompile(`(?m)^  /tank/.*$`).FindAllString(plan, -1)
		r.sh(s1, "echo '"+strings.Join(lines, "\n")+"' >>/etc/exports; exportfs -ra")
		return
	}
	r.hasSaid("NFS clients lose their access")
	r.unexported = true
}
