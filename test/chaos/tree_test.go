package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// treeRun is a share group on the real pools of two hosts. A user changes its datasets on the host that serves it.
type treeRun struct {
	*run
	// backup means that the group is a backup.
	backup bool
	chance *rand.Rand
	// files has the name of one file in each dataset that was created and not destroyed.
	files map[string]bool
	// seenOn has the hosts on which a file has been seen in a replica.
	seenOn map[string]map[string]bool
}

// The schedules of TestChaos, while members are created, renamed, swapped and destroyed. The members always have one
// owner, and no copy has the file of another member. Afterwards the copy has the owner's datasets, and no file is gone
// from the disks.
func TestChaosOfATree(t *testing.T) { shakeTree(t, false, (*treeRun).moveAndCompare) }

// The same for a backup, whose promotions are all refused. Its copy is never mounted, and a recovery brings every file.
func TestChaosOfABackup(t *testing.T) { shakeTree(t, true, (*treeRun).recoverAndCompare) }

func shakeTree(t *testing.T, backup bool, compare func(*treeRun) error) {
	r := &treeRun{backup: backup, chance: rand.New(rand.NewPCG(suite.seed, 0)), files: map[string]bool{}, seenOn: map[string]map[string]bool{}}
	r.run = &run{arena: newArena(t, dev.Options{Servers: servers, Agents: 2, Zones: 2, Storage: "zfs"}), counts: map[string]int{}, discarded: map[string]bool{}}
	r.seen = newObserver(r.arena)
	t.Logf("repeat with: make chaos SEED=%d", suite.seed)
	if err := r.plant(); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	all.Go(func() { r.seen.run(ctx) })
	all.Go(func() { r.watchOwners(ctx) })
	all.Go(func() { r.watchDaemons(ctx) })
	for n, begun := suite.first, time.Now(); n < suite.first+suite.schedules && time.Since(begun) < suite.time/3 && !t.Failed(); n++ {
		r.schedule(n)
	}
	if err := compare(r); err != nil && !t.Failed() {
		t.Error(err)
	}
	t.Log(r.counts)
}

// on runs a script on a host. $T is the root of the tree there, and $M its mountpoint.
func (r *treeRun) on(host, script string) (string, error) {
	var out strings.Builder
	cmd := exec.Command("sh", "-ec", "T="+r.root(host)+"; M=$(zfs get -H -o value mountpoint ${T%/*})/tree; "+script)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := r.Command(host, cmd); err != nil {
		return "", fmt.Errorf("%s# %s: %w: %s", host, script, err, &out)
	}
	return out.String(), nil
}

func (r *treeRun) root(host string) string {
	n, _ := r.Node(host)
	return n.Pools[0] + "/up/tree"
}

func (r *treeRun) tarn(ctx context.Context, line string) error {
	out, err := exec.CommandContext(ctx, suite.binary, append(strings.Fields(line), "--config", filepath.Join(r.Dir(), "client.toml"))...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("tarn %s: %w: %s", line, err, out)
	}
	return nil
}

func (r *treeRun) plant() error {
	for _, host := range r.names(dev.Agent) { // the pools are not mounted
		if err := r.Command(host, exec.Command("zfs", "create", "-o", "mountpoint="+filepath.Join(r.Dir(), "up-"+host), filepath.Dir(r.root(host)))); err != nil {
			return err
		}
	}
	_, err := r.on("agent1", `n=0; for d in "" /a /a/b /c /e; do n=$((n+1)); zfs create $T$d; echo $n >$M$d/d0-0$n.file; done`)
	kind := "--own-paths"
	if r.backup && err == nil {
		kind = "--backup"
		_, err = r.on("agent1", suite.binary+" allow-dataset --backup -r $T --config "+filepath.Join(r.Dir(), "config", "agent1.toml"))
	}
	if err == nil {
		err = eventually(r.t.Context(), patience, func(ctx context.Context) error { // the log has to reach its version
			return r.tarn(ctx, "replicate -r "+r.root("agent1")+" --from agent1 --to agent2 --into "+r.root("agent2")+" --yes "+kind)
		})
	}
	if r.backup && err == nil {
		err = r.tarn(r.t.Context(), "share set tree --rpo 20s")
	}
	if err != nil {
		return err
	}
	found, err := r.api.Shares.ListShares(r.t.Context(), &tarnv1.ListSharesRequest{Name: "tree"})
	if err != nil {
		return err
	}
	r.shares = []string{found.GetShares()[0].GetId()}
	return r.seen.look(r.t.Context())
}

func (r *treeRun) members(ctx context.Context) ([]*tarnv1.Share, error) {
	found, err := r.api.Shares.ListShares(ctx, &tarnv1.ListSharesRequest{GroupId: r.shares[0]})
	return found.GetShares(), err
}

// watchOwners reports members with different owners (I13). A former member may still be given back.
func (r *treeRun) watchOwners(ctx context.Context) {
	for wait(ctx, 200*time.Millisecond) {
		all, _ := r.members(ctx)
		all = slices.DeleteFunc(all, func(m *tarnv1.Share) bool { return strings.Contains(m.GetStatus().String(), "UNMANAGE") })
		if slices.ContainsFunc(all, func(m *tarnv1.Share) bool { return m.GetHost() != all[0].GetHost() }) {
			r.report(fmt.Errorf("I13: the members have different owners: %v", all))
			return
		}
	}
}

// watchDaemons restarts a host whose zfs-fuse has deadlocked. With nested mounts, a thread of the daemon can wait for
// a request that another has taken, while it holds the lock that all threads need.
func (r *treeRun) watchDaemons(ctx context.Context) {
	stuck := map[string]int{}
	for wait(ctx, time.Second) {
		for _, host := range r.names(dev.Agent) {
			_, pid := r.State(host + "-zfs")
			if exec.Command("sh", "-c", fmt.Sprintf("grep -qs fuse_dev_do_read /proc/%d/task/*/wchan", pid)).Run() != nil {
				stuck[host] = 0
			} else if stuck[host]++; stuck[host] == 5 {
				r.count("deadlocks of zfs-fuse", 1)
				_, killErr := r.kill(ctx, host+"-zfs") // reboot spares the daemon
				if _, err := r.reboot(ctx, host); killErr != nil || err != nil {
					r.report(errors.Join(killErr, err))
				}
			}
		}
	}
}

func (r *treeRun) owner() string {
	owner, _ := r.seen.owner(r.shares[0])
	return hostOf(owner)
}

// datasets returns the names of the datasets below the root on a host.
func (r *treeRun) datasets(host string) ([]string, error) {
	out, err := r.on(host, "zfs list -rH -o name $T")
	return strings.Fields(strings.ReplaceAll(out, r.root(host), "")), err
}

// change creates, renames, swaps or destroys a dataset. Each may be refused, as while the group is stopped.
func (r *treeRun) change(name string) {
	host := r.owner()
	all, err := r.datasets(host)
	if err != nil {
		return
	}
	all = append(all, "")
	one, free := all[r.chance.IntN(len(all))], all[r.chance.IntN(len(all))]+"/"+name
	kind := []string{"create", "create", "rename", "swap", "destroy"}[r.chance.IntN(5)]
	switch {
	case one == "" || kind == "create":
		kind = "create"
		_, err = r.on(host, "mountpoint $M"+filepath.Dir(free)+"; zfs create $T"+free+"; echo "+name+" >$M"+free+"/"+name+".file; zfs snapshot $T"+free+"@written")
		r.files[name+".file"] = err == nil
	case kind == "rename":
		_, err = r.on(host, rename(one, free))
	case kind == "swap":
		others := slices.DeleteFunc(slices.Clone(all), func(d string) bool { return strings.HasPrefix(d+"/", one+"/") || strings.HasPrefix(one+"/", d+"/") })
		if len(others) == 0 {
			return
		}
		free = others[r.chance.IntN(len(others))]
		_, err = r.on(host, rename(one, "/"+name)+rename(free, one)+rename("/"+name, free))
	default:
		for _, below := range all {
			if strings.HasPrefix(below+"/", one+"/") {
				files, _ := r.on(host, "ls $M"+below)
				for file := range strings.FieldsSeq(files) {
					delete(r.files, file)
				}
			}
		}
		// Without bookmarks a member has holds until it has been given back.
		if _, err = r.on(host, "mountpoint $M"+one+"; zfs set tarn:exclude=on $T"+one); err == nil {
			kind = "exclude, then destroy"
		}
	}
	if err != nil {
		kind += " refused"
	}
	r.t.Logf("  %s: %s %s %s", host, kind, one, free)
	r.count(kind, 1)
}

// rename unmounts first and tries twice, since zfs-fuse is busy for a moment after an unmount.
func rename(from, to string) string {
	return fmt.Sprintf("zfs unmount $T%[1]s || true; zfs rename $T%[1]s $T%[2]s || zfs rename $T%[1]s $T%[2]s; ", from, to)
}

// filesByShare prints a share's id and the files in the newest snapshot, for each replica and divergent copy.
const filesByShare = `zfs get -rH -s local -o name,value tarn:share ${T%%/*} | grep -v @ | while read -r d share; do
	newest=$(zfs list -rH -t snapshot -s createtxg -o name $d | grep "^$d@" | tail -1)
	[ -z "$newest" ] || echo $share $(zfs send $newest | grep -aoE 'd[0-9]+-[0-9]+[.]file' | sort -u); done`

// filesOfReplicas runs filesByShare, and notes the files in seenOn.
func (r *treeRun) filesOfReplicas(host string) (string, error) {
	out, err := r.on(host, filesByShare)
	for file := range strings.FieldsSeq(out) {
		if r.seenOn[file] == nil {
			r.seenOn[file] = map[string]bool{}
		}
		r.seenOn[file][host] = true
	}
	return out, err
}

// hadCopy reports whether a file is or was in a replica on another host.
func (r *treeRun) hadCopy(file, host string) bool {
	return slices.ContainsFunc(r.names(dev.Agent), func(other string) bool {
		_, _ = r.filesOfReplicas(other) // the earlier looks count, too
		return other != host && r.seenOn[file][other]
	})
}

// mixedUp reports a file that is in the datasets of two members. Each file was written into one dataset.
func (r *treeRun) mixedUp(ctx context.Context) error {
	all, err := r.members(ctx)
	if err != nil {
		return err
	}
	memberOf := map[string]string{}
	for _, host := range r.names(dev.Agent) {
		out, err := r.filesOfReplicas(host)
		if err != nil {
			return err
		}
		for line := range strings.Lines(out) {
			share, files, _ := strings.Cut(strings.TrimSpace(line), " ")
			if !slices.ContainsFunc(all, func(m *tarnv1.Share) bool { return m.GetId() == share }) {
				continue // a former member's dataset may have joined again
			}
			for file := range strings.FieldsSeq(files) {
				if other := memberOf[file]; other != "" && other != share && strings.HasSuffix(file, ".file") {
					return fmt.Errorf("%s is in the members %s and %s; %s has\n%s", file, other, share, host, out)
				}
				memberOf[file] = share
			}
		}
	}
	r.count("files that were found in one member only", len(memberOf))
	return nil
}

func (r *treeRun) schedule(n int) {
	steps := plan(suite.seed, n, 1)
	r.t.Logf("schedule %d: %s", n, describe(steps))
	ctx, cancel := context.WithTimeout(r.t.Context(), longest+deedPatience)
	defer cancel()
	var all sync.WaitGroup
	for _, s := range steps {
		all.Go(func() { r.perform(ctx, s) })
	}
	for i := 0; i < 3 && wait(ctx, between(r.chance, 0, longest/3)); i++ {
		r.change(fmt.Sprintf("d%d-%d", n, i))
	}
	all.Wait()
	err := r.mend()
	if err == nil {
		err = eventually(r.t.Context(), 2*patience, r.whole)
	}
	if err == nil {
		err = r.mixedUp(r.t.Context())
	}
	r.countMu.Lock()
	defer r.countMu.Unlock()
	if err := errors.Join(append(append(r.broken, err), r.seen.failures()...)...); err != nil {
		r.t.Errorf("schedule %d: %v", n, err)
	}
}

// tidyScript finishes the user's work on a host: it destroys the excluded datasets, and mounts those that a failed
// command has left unmounted. It prints the files that it has destroyed, since a dataset may have been created below
// an excluded one, or moved there.
const tidyScript = `for d in $(zfs get -rH -s local -o name,value tarn:exclude $T | awk '$2 == "on" && $1 !~ /@/ { print $1 }'); do
		had=$(for s in $(zfs list -rH -t snapshot -o name $d | grep @written); do echo $s $(zfs send $s | grep -aoE 'd[0-9]+-[0-9]+[.]file' | sort -u); done)
		zfs destroy -r $d || true
		echo "$had" | while read -r s file; do case $(zfs list $s 2>&1) in *"does not exist"*) echo destroyed $file ;; esac; done
	done
	for d in $(zfs list -rH -o name,mounted,canmount $T | awk '$2 == "no" && $3 == "on" { print $1 }'); do mountpoint -q $M && zfs mount $d || true; done`

// tidy runs tidyScript. Only a dataset that never had a copy may lose its file that way.
func (r *treeRun) tidy(host string) {
	out, _ := r.on(host, tidyScript) // the comparison of whole shows its failures
	for line := range strings.Lines(out) {
		if file, ok := strings.CutPrefix(strings.TrimSpace(line), "destroyed "); ok && r.files[file] && !r.hadCopy(file, host) {
			r.t.Logf("  %s: destroy %s with an excluded dataset", host, file)
			delete(r.files, file)
		}
	}
}

// takeIn finds the command for a dataset that a forced failover has left behind, when the group is back.
var takeIn = regexp.MustCompile("zfs set tarn:exclude=off [^`]+")

// whole is nil when each dataset of the owner is a member, is served, and has a copy of its name.
func (r *treeRun) whole(ctx context.Context) error {
	if err := errors.Join(r.StartAll(), r.seen.look(ctx)); err != nil {
		return err
	}
	group := r.seen.share(r.shares[0])
	owner, copies := r.seen.owner(group.GetId())
	for _, host := range r.names(dev.Agent) {
		r.tidy(host)
	}
	if r.backup { // as a boot does
		_, _ = r.on("agent1", "zfs mount -a") // the comparison shows its failures
		if out, _ := r.on("agent2", "zfs mount -a || true; zfs list -rH -o name,mounted $T"); hostOf(owner) != "agent1" || strings.Contains(out, "\tyes") {
			r.report(fmt.Errorf("a backup is active on %s, and its copy is\n%s", hostOf(owner), out))
		}
	}
	if advice := takeIn.FindString(owner.GetObserved().GetError().GetMessage()); advice != "" {
		_, _ = r.on(hostOf(owner), advice)
	}
	all, err := r.members(ctx)
	own, unread := r.datasets(hostOf(owner))
	copied, unlisted := r.datasets(hostOf(copies[0]))
	var names []string
	for _, m := range all {
		if m.GetMemberName() != "" {
			names = append(names, "/"+m.GetMemberName())
		}
	}
	preparing := group.GetFencing().GetPreparing() // the record of a cancelled promotion stays
	switch slices.Sort(names); {
	case errors.Join(err, unread, unlisted) != nil:
		return errors.Join(err, unread, unlisted)
	case preparing != nil && !preparing.GetCancelled() || group.GetServing().GetState() != tarnv1.ServingState_SERVING_STATE_SERVED || owner.GetObserved().GetError() != nil:
		return fmt.Errorf("not served: %v, %v, %v", group.GetServing(), group.GetFencing().GetPreparing(), owner.GetObserved().GetError())
	case !slices.Equal(names, slices.Sorted(slices.Values(own))) || slices.ContainsFunc(own, func(d string) bool { return !slices.Contains(copied, d) }):
		return fmt.Errorf("the members are %v, the owner's datasets %v, the copy's %v", names, own, copied)
	case copies[0].GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
		return fmt.Errorf("the copy is %v, because of %q", copies[0].GetReplicaState(), copies[0].GetObserved().GetWorstMember())
	}
	return nil
}

// leftBehind returns the arguments with which find skips the datasets that only the copy's host has. A forced failover
// has left them there, and they are mounted again when the group comes back.
func (r *treeRun) leftBehind(host string) (prune string, err error) {
	own, err := r.datasets(r.owner())
	there, unlisted := r.datasets(host)
	for _, name := range there {
		if !slices.Contains(own, name) {
			prune += "-path ." + name + " -prune -o "
		}
	}
	return prune, errors.Join(err, unlisted)
}

const listFiles = "cd $M; find . -type f | sort | xargs -r grep -H ."

// recoverAndCompare requires that a recovery of the backup's present state has every file.
func (r *treeRun) recoverAndCompare() error {
	ctx := r.t.Context()
	before, err := r.on("agent1", listFiles)
	err = errors.Join(err, r.tarn(ctx, "replica resync tree/agent2 --wait"), r.tarn(ctx, "recover tree --from agent2 --to agent1 --yes --timeout 3m --into "+r.root("agent1")+"-back"))
	if err != nil {
		return err
	}
	after, err := r.on("agent1", "T=$T-back M=$M-back; for d in $(zfs list -rH -o name $T); do zfs set mountpoint=$M${d#$T} $d; zfs set readonly=off $d; zfs mount $d; done; "+listFiles)
	if err != nil || after != before {
		return fmt.Errorf("the files were\n%s\nand are after a recovery\n%s%v", before, after, err)
	}
	return r.findEachFile(before)
}

// moveAndCompare requires that a planned promotion keeps every file, and that each file is still on a disk.
func (r *treeRun) moveAndCompare() error {
	_, copies := r.seen.owner(r.shares[0])
	to := hostOf(copies[0])
	mounts, _ := r.on(r.owner(), "grep $M /proc/self/mountinfo") // only for the message
	before, err := r.on(r.owner(), listFiles)
	skip, unlisted := r.leftBehind(to)
	if err = errors.Join(err, unlisted, r.tarn(r.t.Context(), "group promote tree --wait --timeout 2m --to "+to)); err != nil {
		return err
	}
	if after, err := r.on(to, strings.Replace(listFiles, "-type f", skip+"-type f -print", 1)); err != nil || after != before {
		return fmt.Errorf("the files were\n%s\nand are after a planned promotion\n%s%v\nThe former owner had mounted\n%s", before, after, err, mounts)
	}
	return r.findEachFile(before)
}

// findEachFile requires that each file is among the present ones, or in a snapshot on a disk.
func (r *treeRun) findEachFile(present string) error {
	var streams string
	for _, host := range r.names(dev.Agent) {
		found, err := r.on(host, "for s in $(zfs list -rH -t snapshot -o name ${T%%/*} | grep @written); do zfs send $s; done | grep -aoE 'd[0-9]+-[0-9]+[.]file' || true")
		if streams += found; err != nil {
			return err
		}
	}
	for file, written := range r.files {
		if written && !strings.Contains(present, file) && !slices.Contains(strings.Fields(streams), file) {
			return fmt.Errorf("I7: %s is neither in the group nor on a disk", file)
		}
	}
	return nil
}
