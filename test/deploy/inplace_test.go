package deploy

import (
	"os"
	"path"
	"strings"
)

// inPlace follows a dataset that its user renames.
func inPlace(s *site, s1, s2 *server) {
	s1.sh("zfs create -o mountpoint=/srv/taken tank/taken")
	s2.sh("mkdir /srv/taken; touch /srv/taken/own; zfs create tank/taken")
	const replicate = "tarn replicate tank/taken --to s2 --dry-run"
	s1.refuses(replicate, "tank/taken exists already")
	s1.refuses(replicate+" --into tank/free", "the path /srv/taken is taken")
	s.says(s1.sh(replicate+" --into tank/free --own-paths"), "the copy is the dataset tank/free\n")

	s1.sh("zfs create tank/web; echo page >/tank/web/index; tarn replicate tank/web --to s2 --into tank/sites/web --timeout 2m")
	s2.until("grep page /tank/web/index")
	s1.until("zfs unmount tank/web; zfs rename tank/web tank/shop") // zfs-fuse is busy for a moment after an unmount
	s1.sh("zfs create tank/web; echo other >/tank/web/index")
	s1.until("tarn replica show web/s1 | grep -w tank/shop && tarn share show web | grep /tank/shop && mountpoint /tank/shop && echo sale >/tank/shop/offer")
	s2.until("grep sale /tank/shop/offer")
	s1.until("tarn check")
	s1.sh("! zfs list -H -t snapshot | grep tank/web@ && grep other /tank/web/index")
	s1.sh("tarn replica delete web/s2 --wait; tarn share unmanage web --wait --timeout 1m; touch /tank/shop/mine; ! zfs get -H -s local all tank/shop | grep tarn:")
	s2.sh("! zfs list tank/sites/web && ! grep -q sites /var/lib/tarn-helper/places.json")
}

// recipe returns the nth configuration file of docs/use/programs.md, as a command that appends it to file.
func (s *site) recipe(n int, file string) string {
	page, err := os.ReadFile("../../docs/use/programs.md")
	if err != nil {
		s.t.Fatal(err)
	}
	text, _, _ := strings.Cut(strings.Split(string(page), "```ini\n")[n], "```")
	return "mkdir -p " + path.Dir(file) + "; cat >>" + file + " <<EOF\n" + text + "EOF\n"
}

// debianCluster returns a script that moves Debian's PostgreSQL cluster to a new dataset, and starts it.
func debianCluster(dataset string) string {
	return `mv /var/lib/postgresql /var/lib/before; zfs create -o mountpoint=/var/lib/postgresql ` + dataset + `; cp -a /var/lib/before/. /var/lib/postgresql
		rm -rf /var/log/postgresql/*; systemctl start postgresql@$(ls /etc/postgresql | tail -1)-main`
}

// programs moves PostgreSQL and Samba with their data, by the recipes of the manual.
func programs(s *site, s1, s2 *server) {
	version := strings.TrimSpace(s1.sh("ls /etc/postgresql | tail -1"))
	unit := "postgresql@" + version + "-main"
	s1.sh(debianCluster("tank/db"))
	s1.until(psql + `"create table t as select 'before' as step"`)
	started := s1.sh(psql + "'select pg_postmaster_start_time()'")
	s2.types("systemctl stop postgresql@17-main.service", "17", version)
	s2.types("mv /var/lib/postgresql /var/lib/postgresql.unused")
	s1.refuses("tarn replicate tank/db --to s2", "tarn allow-dataset tank/db /var/lib/postgresql")
	s2.types("tarn allow-dataset tank/db /var/lib/postgresql")
	s.says(s1.types("tarn replicate tank/db --to s2"), "stays mounted at /var/lib/postgresql with its files open")
	// home is no tree, so Samba's state stays on each host. TestDepartment moves it.
	samba := strings.NewReplacer("/tank/srv/samba", "/var/lib/samba", "/tank/srv/home", "/tank/home", "@srv", "@home").
		Replace(s.recipe(2, "/etc/samba/smb.conf") + s.recipe(3, "/etc/systemd/system/smbd.service.d/tarn.conf"))
	for _, v := range []*server{s1, s2} {
		v.sh(s.recipe(1, "/etc/systemd/system/"+unit+".service.d/tarn.conf") + samba)
		v.types("echo manual >/etc/postgresql/17/main/start.conf", "17", version)
		v.types("systemctl add-wants tarn-share@db.target postgresql@17-main.service", "17", version)
		v.sh("printf 'secret\\nsecret\\n' | smbpasswd -sa root")
		v.types("systemctl disable smbd.service")
		v.types("systemctl add-wants tarn-share@srv.target smbd.service", "@srv", "@home")
	}
	s.says(s1.sh(psql+"'select pg_postmaster_start_time()'"), started)
	s1.sh(psql + `"insert into t values ('planned')"`)
	s2.refuses("systemctl start "+unit, "dependency")

	s1.types("tarn promote db --to s2")
	s.says(s2.until(psql+"'table t'"), "before\nplanned")
	s1.sh("! systemctl is-active " + unit + " tarn-share@db.target")
	s2.sh("grep -r 'database system was shut down' /var/log/postgresql; test \"$(zfs get -H -o value setuid,devices,sharenfs tank/db | sort -u)\" = off")
	s1.sh("tarn replica promote home/s2 --wait")
	s2.until("smbclient //localhost/home -U root%secret -c 'get old /tmp/old; put /tmp/old smb' && grep old /tank/home/smb")

	s2.sh("systemctl stop tarn-agent; ! systemctl is-active smbd " + unit)
	s2.refuses("touch /var/lib/postgresql/stray", "Operation not permitted")
	s2.sh("systemctl start tarn-agent")
	s2.until(psql + `"insert into t values ('forced')"`)
	s2.sh("tarn replica resync db/s1 --wait")

	// With a lease and an agent that hangs, only the dead-man can end the server's writes.
	s2.sh("tarn share set db -e tarn:on_isolation=stop")
	s2.until("tarn share show db -o json >/tmp/share && ! grep -E 'ON_ISOLATION_(SERVE|ENDING)' /tmp/share")
	s2.sh("systemctl kill -s STOP " + unit + "; systemctl kill --kill-who=main -s STOP tarn-agent")
	s2.until("systemctl show -p ExecMainStatus " + unit + " | grep =9 && ! pgrep -x postgres")
	s2.off()
	s1.types("tarn takeover --s2-is-off")
	s.says(s1.until(psql+"'table t'"), "before\nplanned\nforced")
	s1.until("smbclient //localhost/home -U root%secret -c 'ls old'")
}
