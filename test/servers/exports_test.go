package servers

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// fileServer makes a server as people have it before tarn. Each dataset has a file to read, and a directory to write in.
const fileServer = `for d in srv srv/docs srv/private srv/vm srv/media other; do
		zfs create tank/$d; echo $d >/tank/$d/name; mkdir -m 1777 /tank/$d/pub
	done
	mkdir -p /export/media
	echo '/tank/srv/media /export/media none bind,x-systemd.requires=zfs-mount.service 0 0' >>/etc/fstab
	systemctl daemon-reload; mount /export/media
	printf '%s\n' >/etc/exports \
		'/export         192.0.2.0/24(ro,fsid=0,no_subtree_check)' \
		'/export/media   192.0.2.0/24(rw,all_squash,anonuid=1000,anongid=1000,no_subtree_check)' \
		'/tank/srv       192.0.2.0/255.255.255.0(rw,no_subtree_check)' \
		'/tank/srv/docs  *(ro,no_subtree_check)' \
		'/tank/srv/vm    s9(rw,no_root_squash,no_subtree_check)' \
		'/tank/other     192.0.2.0/24(rw,no_subtree_check)'
	exportfs -ra`

// probe prints a row for each version of NFS and each dataset: for root and for the user 1234, "-" without access, "r"
// with access to read, and otherwise the owner of a new file. It tries each path under which a dataset may be exported.
const probe = `try() { setpriv --reuid $1 --regid $1 --clear-groups sh -c '
		test "$(cat /mnt/name 2>/dev/null)" = $0 || { echo -; exit; }
		f=$(mktemp -p /mnt/pub 2>/dev/null) && stat -c %%u $f || echo r' $2; }
	for v in 3 4.2; do for d in srv srv/docs srv/private srv/vm srv/media other; do row='- -'
		for p in /tank/$d $([ $d != srv/media ] || echo /export/media /media); do
			mount -t nfs -o vers=$v,soft,retry=0,timeo=600,noac %s:$p /mnt 2>/dev/null || continue
			row="$(try 0 $d) $(try 1234 $d)"; umount /mnt; [ "$row" = '- -' ] || break
		done; echo "$v $d $row"
	done; done`

// writeHeld writes as root through the mounts that the client keeps.
const writeHeld = `for v in 3 4.2; do test "$(stat -c %u "$(mktemp -p /held$v)")" = 0; done`

// accessTable returns the output of probe. Each argument has the rights to srv, docs, private, vm, media and other.
func accessTable(v3, v4 [6]string) string {
	var rows []string
	for i, rights := range [][6]string{v3, v4} {
		for j, name := range []string{"srv", "srv/docs", "srv/private", "srv/vm", "srv/media", "other"} {
			rows = append(rows, fmt.Sprint([]string{"3", "4.2"}[i], " ", name, " ", rights[j]))
		}
	}
	return strings.Join(rows, "\n")
}

// TestExports moves a file server in by following only what tarn prints. Who can read and write what changes only as a
// plan has said.
func TestExports(t *testing.T) {
	s := newSite(t, false)
	rights := [6]string{"65534 1234", "r r", "- -", "0 1234", "1000 1000", "65534 1234"}
	// With fsid=0, NFSv4 clients see only the bind mount.
	before := accessTable(rights, [6]string{"- -", "- -", "- -", "- -", rights[4], "- -"})
	after := accessTable(rights, rights)
	rights[5] = "- -" // tank/other stays on s1
	onCopy := accessTable(rights, rights)

	s.step("setup", func() {
		s.together(s1.boots(), s2.boots(), client.boots("nopool"))
		s.together(s1.runs(install+"; "+fileServer), s2.runs(install))
		s.pair("start/two-servers.md")
		s.longerLeases(s1, s2)
		s.hasAccess(s1, before)
	})
	s.step("moving in", func() {
		plan := s.sh(s1, "! tarn replicate -r tank/srv --to s2 --allow 192.0.2.0/24 --yes")
		s.says(plan, "access to tank/srv/private", "have to mount again", "by their full paths")
		s.hasAccess(s1, before)
		s.says(s.sh(s1, scriptOf(t, plan)+" --yes --timeout 10m"), "the bind mount /export/media")
		s.hasAccess(s1, after)
		s.until(s1, "tarn check")
		s.sh(client, "for v in 3 4.2; do mkdir /held$v; mount -t nfs -o vers=$v s1:/tank/srv/vm /held$v; done")
	})
	s.step("stopped agent", func() {
		s.sh(s1, "mkdir /mnt/view /tank/srv/vm/docs; mount -o bind,ro /tank/srv /mnt/view; mount --bind /tank/srv/docs /tank/srv/vm/docs")
		s.sh(s1, "mkdir -p /mnt/docs; mount -o bind,ro /tank/srv/docs/pub /mnt/docs; systemctl stop tarn-agent")
		s.sh(s1, "test ! -e /export/media/name; ! touch /export/media/lost || exit 1; ! touch /mnt/docs/lost || exit 1; systemctl start tarn-agent")
		s.until(s1, "test -e /export/media/name && findmnt -O ro /mnt/docs && findmnt -O ro /mnt/view && test -e /tank/srv/vm/docs/name && tarn check")
		s.sh(s1, "test -e /tank/srv/private/name; test ! -e /mnt/view/private/name; ! journalctl -u tarn-agent | grep 'it is fenced'")
		s.sh(s1, "for dir in /mnt/docs /mnt/view /tank/srv/vm/docs; do umount $dir; rmdir $dir; done")
	})
	s.step("reboot", func() {
		s.sh(s1, `mkdir /mnt/tree; printf '/tank/srv%s /mnt/tree%s none bind,nofail,x-systemd.requires=zfs-mount.service\n' '' '' /vm /vm >>/etc/fstab`)
		s.do("reboot", string(s1))
		s.until(s1, "touch /mnt/tree/vm/pub/local && test -e /mnt/tree/vm/name && test -e /tank/srv/private/name && test ! -e /mnt/tree/private/name")
		s.sh(s1, "sed -i /mnt.tree/d /etc/fstab; umount /mnt/tree/vm /mnt/tree; test -e /tank/srv/vm/name")
		s.until(s1, "tarn check && test -e /export/media/name && touch /export/media/pub/local")
		s.sh(client, writeHeld)
		s.hasAccess(s1, after)
	})
	s.step("exportfs -ra", func() {
		s.sh(s1, "exportfs -ra")
		s.hasAccess(s1, after)
		s.sh(s1, "echo '/tank/srv/docs 192.0.2.9(rw,no_root_squash,no_subtree_check)' >>/etc/exports; exportfs -ra")
		s.sh(s1, "until ! grep '^/tank/srv/docs.*no_root_squash' /var/lib/nfs/etab && tarn check | grep 'line 3 of /etc/exports'; do test $SECONDS -lt 30; sleep 1; done")
		s.hasAccess(s1, after)
		s.sh(s1, "sed -i 3d /etc/exports; exportfs -ra")
		s.sh(client, writeHeld+"; umount /held3 /held4.2")
		s.until(s1, "tarn check")
	})
	s.step("later dataset", func() {
		s.sh(s1, `echo '/tank/srv/new 192.0.2.9(ro,no_subtree_check)' >>/etc/exports; zfs create tank/srv/new; exportfs -ra`)
		s.until(s1, "tarn check | grep 'tank/srv/new has an export that tarn would end'")
		s.sh(s1, "grep ^/tank/srv/new /var/lib/nfs/etab; sed -i 3d /etc/exports; exportfs -ra")
		s.until(s1, "tarn group show srv | grep new && tarn check")
	})
	s.step("promotion", func() {
		plan := s.until(s1, "tarn promote srv --to s2 --yes")
		s.says(plan, "NFS clients have to mount it from s2", "the bind mount /export/media is missing on s2")
		s.sh(s2, "mkdir -p /export/media; echo '"+regexp.MustCompile(`/tank/srv/media /export/media none \S+`).FindString(plan)+"' >>/etc/fstab; mount /export/media")
		s.hasAccess(s2, onCopy)
		s.sh(s1, "! touch /export/media/lost")
		s.sh(s2, "test -e /export/media/name")
		s.until(s1, "tarn check && tarn promote srv --to s1 --yes")
		s.until(s1, "test -e /export/media/name && touch /export/media/pub/local")
		s.sh(s2, "test ! -e /export/media/name; ! touch /export/media/lost")
		s.hasAccess(s1, after)
	})
	s.step("leaving", func() {
		plan := s.sh(s1, "tarn setup --leave --yes")
		s.says(plan, "NFS clients lose their access")
		lines := regexp.MustCompile(`(?m)^  /tank/.*$`).FindAllString(plan, -1)
		s.sh(s1, "test -e /export/media/name; echo '"+strings.Join(lines, "\n")+"' >>/etc/exports; exportfs -ra")
		s.hasAccess(s1, after)
	})
}

// hasAccess waits until the client has the rights of a table. A server that has just started refuses for a while.
func (s *site) hasAccess(server machine, table string) {
	s.t.Helper()
	s.until(client, fmt.Sprintf("have=$(%s); echo \"$have\"; test \"$have\" = '%s'", fmt.Sprintf(probe, server), table))
}

// scriptOf returns the commands that carry out the numbered steps of a plan. The last is the one that tarn has printed.
func scriptOf(t *testing.T, plan string) string {
	t.Helper()
	known := map[string]string{
		`^take fsid=0 out of line (\d+) of (\S+) .*`:       `sed -i '${1}s/fsid=0,//' $2`,
		`^remove line (\d+) of (\S+) .*`:                   `sed -i ${1}d $2`,
		`^add the option nofail to line (\d+) of (\S+) .*`: `sed -i '${1}s/ bind,/ bind,nofail,/' $2`,
		"^run `(.*)`$": `$1`,
		`(?s)^run:\s+(tarn replicate (?:[^\n]*\\\n)*[^\n]*)`: `$1`,
	}
	var script []string
	for _, step := range regexp.MustCompile(`(?m)^ +\d+\. (run:\n(?:.*\\\n)*.*|.*)`).FindAllStringSubmatch(plan, -1) {
		n := len(script)
		for pattern, command := range known {
			if re := regexp.MustCompile(pattern); re.MatchString(step[1]) {
				script = append(script, re.ReplaceAllString(step[1], command))
			}
		}
		if len(script) != n+1 {
			t.Fatalf("the step %q is not understood", step[1])
		}
	}
	return strings.Join(script, "\n")
}
