package addresses

import (
	"os"
	"strings"
	"testing"
)

// pairOfPools runs commands in which $A is a dataset of agent1 at /srv/a, and $B its copy on agent2 at /srv/b/data.
type pairOfPools struct {
	*site
	names *strings.Replacer
}

func newPairOfPools(t *testing.T) pairOfPools {
	s := newSite(t, "kernel")
	p := pairOfPools{s, strings.NewReplacer("$A", s.poolOf("agent1")+"/data", "$B", s.poolOf("agent2")+"/copies/data")}
	p.script("zfs create -o mountpoint=/srv/a $A; zfs create -o mountpoint=/srv/b $(dirname $B)")
	return p
}

func (p pairOfPools) script(text string) {
	p.t.Helper()
	p.sh("", p.names.Replace(text))
}

func (p pairOfPools) until(text string) {
	p.t.Helper()
	p.eventually(func() error { return p.try("", p.names.Replace(text)) })
}

func (p pairOfPools) replicate(flags string) {
	p.tarn(p.names.Replace("replicate $A --from agent1 --to agent2 --into $B --yes " + flags))
}

// Another tool's zfs receive -F discards a write that the copy has, and leaves tarn's bookmark.
func TestKernelCopyAfterForcedReceive(t *testing.T) {
	p := newPairOfPools(t)
	const put = "put() { dd if=/dev/urandom of=$1/file bs=128k count=1 seek=$2 conv=notrunc,fsync; }; "
	p.script(put + "put /srv/a 3; zfs snapshot $A@one; zfs send $A@one | zfs receive -o mountpoint=/srv/c $A-standby; put /srv/a 1")
	binary, err := os.Executable()
	p.must(err)
	p.script(binary + " allow-dataset --backup $A --config " + p.Dir() + "/config/agent1.toml")
	p.replicate("--backup")
	// tarn moves its bookmark to the copy's newest snapshot only when it prunes. This does it at once.
	p.script(`set -- $(zfs list -H -t snapshot -s createtxg -o name,guid $B | tail -1)
		zfs list -H -t bookmark $A | grep $2 || zfs bookmark $A@${1#*@} $A#tarn.c.$2.$(zfs get -H -o value tarn:replica $B)`)
	p.script(put + "put /srv/c 2; zfs snapshot $A-standby@two; zfs send -i @one $A-standby@two | zfs receive -F $A; put /srv/a 0")
	p.tarn("replica resync data/agent2 --wait")
	p.script("zfs clone -o mountpoint=/srv/d $(zfs list -H -t snapshot -s createtxg -o name $B | tail -1) $B-clone; cmp /srv/a/file /srv/d/file")
	p.says("replica divergent list data", "kept")
}

// Only the first owner has had large blocks, so it refuses the increments of the next one.
func TestKernelCopyRefusesSmallBlocks(t *testing.T) {
	p := newPairOfPools(t)
	p.script(`zfs set recordsize=1M $A; head -c 2097152 /dev/urandom >/srv/a/large; zfs snapshot $A@early; rm /srv/a/large
		zfs set recordsize=128k $A; zfs snapshot $A@one; zfs send $A@one | zfs receive -u $B`)
	p.replicate("--own-paths")
	p.promote("data", "agent2")
	p.script("echo new >/srv/b/data/file")
	p.says("replica show data/agent1", "tarn replica mend")
	p.tarn("replica mend data/agent1 --yes")
	p.until("grep new $(zfs get -H -o value mountpoint $A)/file")
	p.script("zfs list -H -t snapshot -o name | grep 'divergent.*@early'")
}

// After a raised recordsize, the next owner's increments empty a file on the first one, or are refused there.
func TestKernelRaisedRecordSize(t *testing.T) {
	const raise = `head -c $size /dev/urandom >/srv/a/file; sync; zfs snapshot $A@one; zfs send -L $A@one | zfs receive -u $B
		zfs set recordsize=$after $A; head -c $size /dev/urandom >/srv/a/file; head -c 2097152 /dev/urandom >/srv/a/new; cp /srv/a/file /tmp/want`
	for name, sizes := range map[string]string{
		"emptied": "size=524288 after=1M; ",
		"refused": "size=524288 after=128k; zfs set recordsize=16k $A; ",
	} {
		t.Run(name, func(t *testing.T) {
			p := newPairOfPools(t)
			p.script(sizes + raise)
			p.replicate("--own-paths")
			p.promote("data", "agent2")
			p.script("chmod 600 /srv/b/data/file; sync")
			p.says("status", "is damaged: a raised recordsize")
			p.says("replica show data/agent1", "out_of_sync")
			p.says("replica verify data --last", `(?m)^ +/file$`)
			p.tarn("replica mend data/agent1 --yes")
			p.tarn("replica verify data")
			p.promote("data", "agent1")
			p.script("cmp /tmp/want $(zfs get -H -o value mountpoint $A)/file; zfs list -H -t snapshot -o name | grep 'divergent.*@one'")
		})
	}
}

func TestKernelUncompressedCache(t *testing.T) {
	const parameter = "zfs_compressed_arc_enabled"
	p := newPairOfPools(t)
	p.script(`zfs set compression=lz4 $A; echo passphrase >/tmp/key
		zfs create -o encryption=on -o keyformat=passphrase -o keylocation=file:///tmp/key -o mountpoint=/srv/c $A-secret`)
	binary, err := os.Executable()
	p.must(err)
	p.script(binary + " allow-dataset --backup $A-secret --config " + p.Dir() + "/config/agent1.toml")
	p.replicate("--own-paths")
	p.tarn(p.names.Replace("replicate $A-secret --from agent1 --to agent2 --backup --yes"))
	p.tarn("replica verify data-secret") // its copy has no key

	p.script("echo 0 >/sys/module/zfs/parameters/" + parameter)
	defer p.script("echo 1 >/sys/module/zfs/parameters/" + parameter)
	p.script("yes easily compressed | head -c 2000000 | tee /srv/c/file >/srv/a/file; sync")
	p.tarn("replica resync data/agent2 --wait")
	p.tarn("replica verify data")
	p.run("replica resync data-secret/agent2")
	p.says("status", "data-secret.*"+parameter)
	p.promote("data", "agent2")
	p.script("cmp /srv/c/file /srv/b/data/file")
}
