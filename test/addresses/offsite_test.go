package addresses

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/uuid"

	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/identity"
)

// makeOffsite starts agent2 anew as the off-site host "box".
func (s *site) makeOffsite() {
	s.must(s.Terminate(s.t.Context(), "agent2"))
	ca, err := identity.LoadCA(filepath.Join(s.Dir(), "pki", "ca"))
	s.must(err)
	s.must(install.Issue(ca, filepath.Join(s.Dir(), "pki", "agent2"), identity.Subject{Role: identity.RoleOffsite, ID: uuid.NewString()}, ""))
	s.must(rootcmd.ForgetHost(s.dataDir("agent2")))
	s.configure("agent2", func(cfg map[string]any) {
		delete(cfg, "export")
		delete(cfg, "interface")
		cfg["name"], cfg["offsite"] = "box", map[string]any{"enabled": true}
	})
	s.must(s.Start("agent2"))
	s.says("host list", "box .* up ")
}

// An encrypted dataset goes to an off-site host that has no key, catches up from a bookmark, and comes back.
func TestKernelOffsite(t *testing.T) {
	s := newSite(t, "kernel")
	names := strings.NewReplacer("$A", s.poolOf("agent1")+"/safe", "$B", s.poolOf("agent2"))
	sh := func(script string) { s.t.Helper(); s.sh("", names.Replace(script)) }
	s.makeOffsite()
	sh(`head -c 32 /dev/urandom >/tmp/safe.key; zfs create -o mountpoint=/srv/safe -o encryption=on -o keyformat=raw -o keylocation=file:///tmp/safe.key $A
		head -c 8388608 /dev/urandom >/srv/safe/large`)
	s.tarn("share-type create secret --replication-type dr -e tarn:encryption=on")
	s.tarn(names.Replace("replicate $A --type secret --from agent1 --to box#$B --yes"))
	s.tarn("replica resync safe/box --wait")
	sh("zfs get -rH -t filesystem -o value keystatus $B | grep unavailable")
	key := s.replica("safe", "agent1").GetObserved().GetKeyFile() // an adopted dataset keeps its own keylocation

	s.must(s.Terminate(s.t.Context(), "agent2"))
	sh("zfs list -H -t snapshot -o name $A >/tmp/old; echo later >/srv/safe/file")
	for name := range strings.FieldsSeq("a b c d e f g h i") { // so many that retention runs, which makes the bookmark
		s.tarn("snapshot create safe --wait --name " + name)
	}
	s.eventually(func() error { return s.try("", names.Replace("zfs list -H -t bookmark $A | grep .")) })
	sh("xargs -n1 zfs destroy </tmp/old; zfs get -rHp -t filesystem -o name,value createtxg $B >/tmp/before")
	s.must(s.Start("agent2"))
	s.tarn("replica resync safe/box --wait")

	s.must(s.Terminate(s.t.Context(), "agent1"))
	sh("zfs destroy -r $A; umask 077; mkdir -p " + filepath.Dir(key) + "; cp /tmp/safe.key " + key)
	s.must(s.Start("agent1"))
	s.tarn("share set safe -e tarn:rate_limit=192K") // so that several reports fall between 2 and 6 MiB
	s.says("replica list --share safe", "error +active")
	s.refuses("offsite recover box --to agent1 --yes --timeout 1s", "come back all the same")
	// The dead-man still guards the lost dataset's name. When that lease ends, the transfer may be interrupted and resumed.
	s.says("replica list --share safe", `(full|resume) [2-5]\.\d MiB`)
	s.must(s.Kill(t.Context(), "agent2"))
	s.must(s.Start("agent2"))
	s.tarn("offsite recover box --to agent1 --yes --timeout 5m")
	sh("tac " + s.LogFile("agent2") + " | sed '/serving streams/q' | grep 'stream sent.*kind=resume'") // since its last start
	sh("grep later /srv/safe/file; test -s /srv/safe/large; echo after >/srv/safe/file")
	s.tarn("replica resync safe/box --wait")
	sh("zfs get -rHp -t filesystem -o name,value createtxg $B | diff /tmp/before -; zfs get -rH -t filesystem -o value keystatus $B | grep unavailable")
}
