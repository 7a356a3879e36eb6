package addresses

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"tarn/agent/conf"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/install"
)

const agentUser = 1000

// withHelper edits an agent's configuration, so that it runs as an ordinary user.
func withHelper(cfg map[string]any) {
	name := cfg["name"].(string)
	cfg["helper"] = map[string]any{"socket": "/run/" + name + ".sock", "user": fmt.Sprint(agentUser), "data_dir": "/tmp/" + name, "adopt": true}
	for _, pool := range cfg["pool"].([]map[string]any) {
		pool["mountpoint"] = fmt.Sprint("/srv/", pool["name"])
	}
}

// startHelper starts the helper of a host that has one, and takes root's rights from its agent.
func (s *site) startHelper(host string, agentCmd *exec.Cmd) error {
	cfg, err := conf.Load(s.configFile(host))
	if err != nil || cfg.Helper.Socket == "" {
		return err
	}
	agentCmd.SysProcAttr.Credential = &syscall.Credential{Uid: agentUser, Gid: agentUser}
	return s.try(host, fmt.Sprintf(`cd %[1]s; mkdir -p nodes/%[2]s; chmod 755 .. . config pki nodes; chmod 644 config/%[2]s.toml; chown -R %[3]d nodes/%[2]s pki/%[2]s
		rm -f /run/%[2]s.sock; setsid %[4]s helper --config %[5]s >>logs/%[2]s-helper.log 2>&1 &
		echo $! >/run/%[2]s-helper.pid; until [ -S /run/%[2]s.sock ]; do kill -0 $!; sleep 0.2; done`, s.Dir(), host, agentUser, agentCmd.Path, s.configFile(host)))
}

// reboot kills the agents and their helpers, and imports and mounts the pools as a boot does. The agents stay down.
func (s *site) reboot(pools ...string) {
	s.sh("", "kill -9 $(cat /run/agent?-helper.pid)")
	for _, host := range hosts {
		s.powerOff(host)
	}
	s.sh("", "exportfs -ua; exportfs -f")
	for _, pool := range pools {
		s.eventually(func() error { return s.try("", "zpool export "+pool) })
		s.sh("", "zpool import -N -d $(dirname $(find "+s.Dir()+" -type f -name '"+pool+"*')) "+pool)
	}
	s.sh("", "zfs mount -a")
}

// systemctl stands in for systemd, which the virtual machine lacks. It stops the processes of one host.
const systemctl = `#!/bin/sh
case "$*" in *tarn-agent*) pid=$AGENT ;; *tarn-helper*) pid=$HELPER ;; *) exit ;; esac
kill $pid 2>/dev/null
while grep -qs '^State:.[^Z]' /proc/$pid/status; do sleep 0.2; done
`

// leave runs `tarn setup --leave` on a host, and returns its output.
func (s *site) leave(host string) string {
	binary, err := os.Executable()
	s.must(err)
	s.must(os.WriteFile("/usr/bin/systemctl", []byte(systemctl), 0o755))
	s.sh(host, fmt.Sprintf(`mkdir -p %[1]s; cp %[2]s %[3]s; export HELPER=$(cat /run/%[4]s-helper.pid)
		export AGENT=$(ps -eo pid,args | awk '$3 == "agent" && /%[4]s.toml/ { print $1 }')
		%[5]s setup --leave --yes >/tmp/left 2>&1 || { cat /tmp/left; false; }`, install.ConfigDir, s.configFile(host), install.AgentFile, host, binary))
	out, err := os.ReadFile("/tmp/left")
	s.must(err)
	return string(bytes.TrimSpace(out))
}

// A tree lives its whole life under agents without root: a rename, a revert, both promotions, a reboot, and leaving.
func TestKernelTreeWithHelpers(t *testing.T) {
	s := newSite(t, "kernel", withHelper)
	pools := []string{s.poolOf("agent1"), s.poolOf("agent2")}
	names := strings.NewReplacer("$A", pools[0]+"/home", "$B", pools[1]+"/copies")
	sh := func(script string) { s.t.Helper(); s.sh("", names.Replace(script)) }
	until := func(script string) {
		s.t.Helper()
		s.eventually(func() error { return s.try("", names.Replace(script)) })
	}
	sh(`zfs create -o mountpoint=/srv/d $B; zfs create -o mountpoint=/srv/c $A; zfs create -o tarn:exclude=on $A/cache; touch /srv/c/cache/mine
		for d in ann bob; do zfs create $A/$d; echo $d >/srv/c/$d/file; done; zfs set quota=1G $A/ann`)
	s.must(s.allow("agent1", names.Replace("$A"), "/srv/c"))
	s.must(s.allow("agent2", names.Replace("$B/home"), "/srv/d/home"))
	s.tarn(names.Replace("replicate -r $A --from agent1 --to agent2 --into $B/home --own-paths --yes"))
	until("zfs rename $A/bob $A/ann/rob")
	until("zfs list $B/home/ann/rob")

	s.tarn("group snapshot home --name good --wait")
	sh("for d in . ann ann/rob; do echo bad >/srv/c/$d/file; done")
	s.tarn("share revert home good --wait --yes")
	const whole = "test ! -e file; grep ann ann/file; grep bob ann/rob/file; "
	until("cd /srv/c; " + whole + "test -e cache/mine; test $(zfs get -H -o value quota $A/ann) = 1G; touch ann/rob/reverted")

	s.tarn("replica resync home/agent2 --wait")
	s.tarn("group promote home --to agent2 --wait")
	sh("cd /srv/d/home; " + whole + "test -e ann/rob/reverted; touch ann/rob/planned; test -z \"$(grep ' /srv/c/ann' /proc/mounts)\"")
	s.tarn("replica resync home/agent1 --wait")
	s.tarn("group promote home --to agent1 --force --reason test --wait")
	sh("cd /srv/c; " + whole + "test -e ann/rob/planned; touch ann/rob/forced; sync; zpool sync")

	s.reboot(pools...)
	sh("test -z \"$(grep -E '^($A|$B/home)(/ann| )' /proc/mounts)\"") // no replica is mounted without a lease
	s.must(s.StartAll())
	until("cd /srv/c; " + whole + "test -e ann/rob/forced; test -e cache/mine; touch ann/rob/booted")
	s.tarn("replica resync home/agent2 --wait")

	t.Log(s.leave("agent2"))
	t.Log(s.leave("agent1"))
	sh("cd /srv/c; " + whole + "touch ann/rob/left cache/left; test -z \"$(zfs get -rH -t filesystem -s local -o property all $A/ann | grep tarn:)\"")
	sh("zfs mount -a; cd /srv/d/home; " + whole + "test -e ann/rob/booted; ! touch ann/rob/left")
}

func (s *site) allow(host, dataset, dir string) error {
	cfg, err := conf.Load(s.configFile(host))
	if err != nil {
		return err
	}
	return rootcmd.AllowDataset(cfg.Defaults(), dataset, dir, true)
}
