package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"tarn/cmd/tarn/dev"
	"tarn/cmd/tarn/filetree"
	"tarn/controlplane/client"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// Config configures a run of the demo.
type Config struct {
	Binary string    // path of the tarn program
	Dir    string    // state directory; it must not exist or be empty
	Out    io.Writer // receives the demo's output
	Keep   bool      // leave the cluster running, and its data
	Scrape string    // directory for a copy of every /metrics page; "" for none
	// Storage is "dir" (the default), or "zfs" for real pools, which need root.
	Storage string
	// Pace multiplies all intervals and timeouts, for slow machines. 0 means 1.
	Pace int
	// Full prints every command with all its output, and every check.
	Full bool
	// Terminal says that Out is one, so that long waits can show their progress.
	Terminal bool
	// Program is the word with which the user has started tarn. The advice at the end repeats it.
	Program string
}

// patience is the timeout of each wait, before Config.Pace is applied.
const patience = 30 * time.Second

// story holds the state of one run of the demo.
type story struct {
	narrator
	cfg     Config
	cluster *dev.Cluster
	api     *client.Client
	begun   time.Time
	chapter int
	checks  int
	// share, first and second are the ids of the share and of its replicas in the first and second
	// zone. They are set when these are created.
	share, first, second string
	files                *filetree.Tree
	nfs                  *nfsClient // nil if the demo does not use NFS
	last                 string     // output of the last command
}

// Run runs the whole demo. It stops at the first check that fails.
func Run(ctx context.Context, cfg Config) error {
	s := &story{out: cfg.Out, full: cfg.Full, cfg: cfg, begun: time.Now()}
	if cfg.Terminal {
		showing, stop := context.WithCancel(context.WithoutCancel(ctx))
		var progress sync.WaitGroup
		progress.Go(func() { s.showProgress(showing) })
		defer progress.Wait()
		defer stop()
	}
	err := s.open(ctx)
	if err == nil {
		err = s.tell(ctx)
	}
	if err != nil {
		s.explain(err)
	}
	return errors.Join(err, s.close(context.WithoutCancel(ctx), err != nil))
}

func (s *story) open(ctx context.Context) error {
	s.title("A cluster starts on this machine: 3 control-plane nodes, and 4 storage hosts in 2 zones.")
	s.waitFor("starting the processes")
	cluster, err := dev.Create(s.cfg.Dir, s.cfg.Binary, dev.Options{Servers: 3, Agents: 4, Zones: 2, Storage: s.cfg.Storage, Pace: s.cfg.Pace})
	if err != nil {
		return err
	}
	s.cluster = cluster
	if err := cluster.StartAll(); err != nil {
		return err
	}
	ready, cancel := context.WithTimeout(ctx, s.cluster.Paced(patience))
	defer cancel()
	if err := cluster.Ready(ready); err != nil {
		return err
	}
	s.api, err = cluster.Client()
	return err
}

func (s *story) tell(ctx context.Context) error {
	for _, chapter := range []func(context.Context) error{
		s.lookAround, s.createShare, s.writeFiles, s.addReplica, s.goBack, s.takeSnapshot, s.useNFS, s.watchLag,
		s.promote, s.verify, s.loseLeader, s.loseAgent, s.failOver, s.scrape, s.deleteAll, s.stop,
	} {
		if err := chapter(ctx); err != nil {
			return err
		}
	}
	return nil
}

// stop ends the cluster and checks that nothing of it runs, unless Config.Keep is set.
func (s *story) stop(ctx context.Context) error {
	if s.cfg.Keep {
		return nil
	}
	s.title("The cluster stops.")
	if err := s.tarn(ctx, typed, "dev", "down"); err != nil {
		return err
	}
	for _, n := range append(s.cluster.Nodes(), s.cluster.Storages()...) {
		state, pid := s.cluster.State(n.Name)
		if err := s.checkDetail(state == "down", "%s has ended", n.Name); err != nil {
			return fmt.Errorf("%w: pid %d is %s", err, pid, state)
		}
	}
	s.say("   ok: all its processes have ended")
	if s.cluster.Engine() == "" {
		return nil
	}
	left, err := s.cluster.PoolsLeft(ctx)
	if err != nil {
		return err
	}
	return s.check(len(left) == 0, "no pool is left")
}

// close stops the remaining processes and, after a successful run, removes the cluster's data. With
// Config.Keep it prints how to use the cluster instead.
func (s *story) close(ctx context.Context, failed bool) error {
	if s.api != nil {
		s.api.Close()
	}
	if s.cluster == nil {
		return nil
	}
	if s.cfg.Keep {
		if !failed {
			s.sumUp()
		}
		s.adviseOnKept()
		return nil
	}
	s.waitFor("cleaning up")
	if err := s.cluster.TerminateAll(ctx); err != nil {
		return err
	}
	if failed {
		s.say("state and logs are kept in %s", s.cfg.Dir)
		return nil
	}
	if err := s.cluster.Remove(); err != nil {
		return err
	}
	s.sumUp()
	s.adviseToKeep()
	return nil
}

func (s *story) sumUp() {
	s.say("\nAll %d checks held, in %s.", s.checks, time.Since(s.begun).Round(100*time.Millisecond))
	s.print("To see each check, and all output of every command: make demo FULL=1, or tarn demo --full\n", "")
}

func (s *story) adviseToKeep() {
	s.say("\nTo keep a cluster and open its web pages:")
	s.say("  %s demo --keep    # or: make demo KEEP=1", s.cfg.Program)
	s.say("  export TARN_CONFIG=...    # copy this line from the end of its output")
	s.say("  %s ui             # prints a link to the pages", s.cfg.Program)
}

func (s *story) adviseOnKept() {
	s.say("\nThe cluster is still running. docs/start/laptop.md shows how to create a share in it.")
	s.say("  export TARN_CONFIG=%s", s.cluster.ClientConfig())
	s.say("  %s ui          # prints a link to its web pages", s.cfg.Program)
	s.say("  %s dev down    # stops it, and keeps its directory", s.cfg.Program)
}

// explain prints the failed chapter in full, the error, and the end of each log.
func (s *story) explain(err error) {
	s.repeatInFull()
	s.say("\nFAILED in chapter %d: %v", s.chapter, err)
	if s.cluster == nil {
		return
	}
	for _, n := range append(s.cluster.Nodes(), s.cluster.Storages()...) {
		s.say("--- %s\n%s", s.cluster.LogFile(n.Name), s.cluster.LogTail(n.Name, 5))
	}
}

func (s *story) title(format string, args ...any) {
	s.chapter++
	s.begin(s.chapter, fmt.Sprintf(format, args...), time.Since(s.begun))
}

// check prints and counts a check that passed, and returns an error for one that failed.
func (s *story) check(ok bool, format string, args ...any) error {
	return s.judge(s.say, ok, fmt.Sprintf(format, args...))
}

// checkDetail is a check that only the full output lists.
func (s *story) checkDetail(ok bool, format string, args ...any) error {
	return s.judge(s.detail, ok, fmt.Sprintf(format, args...))
}

func (s *story) judge(report func(string, ...any), ok bool, claim string) error {
	if !ok {
		return fmt.Errorf("check does not hold: %s", claim)
	}
	s.checks++
	report("   ok: %s", claim)
	return nil
}

// until polls cond until it is true or the timeout expires. goal describes the condition in the error.
func (s *story) until(ctx context.Context, goal string, cond func(context.Context) (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, s.cluster.Paced(patience))
	defer cancel()
	s.waitFor("waiting until " + goal)
	var last error // error of the last attempt that the timeout did not interrupt
	for {
		ok, err := cond(ctx)
		if ok {
			return nil
		}
		if ctx.Err() == nil {
			last = err
		}
		if loop.Sleep(ctx, 100*time.Millisecond) != nil {
			return fmt.Errorf("not within %s: %s (%w)", s.cluster.Paced(patience), goal, errors.Join(last, ctx.Err()))
		}
	}
}

func (s *story) replica(ctx context.Context, id string) (*tarnv1.Replica, error) {
	return s.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: id})
}

// mountpoint waits until the replica is mounted, and returns the path under which this process can
// reach it.
func (s *story) mountpoint(ctx context.Context, id string) (dir string, err error) {
	err = s.until(ctx, "the replica is mounted", func(ctx context.Context) (bool, error) {
		r, err := s.replica(ctx, id)
		if err != nil || r.GetObserved().GetMountpoint() == "" {
			return false, errors.Join(fmt.Errorf("replica %s has no known mountpoint", id), err)
		}
		dir, err = s.cluster.See(s.nodeOf(r), r.GetObserved().GetMountpoint())
		return err == nil, err
	})
	return dir, err
}

// nodeOf returns the name of the node that holds a replica.
func (s *story) nodeOf(r *tarnv1.Replica) string {
	name, _, _ := strings.Cut(r.GetHost(), "@")
	return name
}

// hostOf returns the name of the node that holds the replica with this id.
func (s *story) hostOf(ctx context.Context, id string) (string, error) {
	r, err := s.replica(ctx, id)
	return s.nodeOf(r), err
}

// DefaultDir creates a temporary state directory for one run.
func DefaultDir() (string, error) {
	dir, err := os.MkdirTemp("", "tarn-demo-")
	if err != nil {
		return "", fmt.Errorf("make state directory: %w", err)
	}
	return filepath.EvalSymlinks(dir)
}
