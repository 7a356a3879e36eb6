package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

func (s *story) loseLeader(ctx context.Context) error {
	s.title("The leader of the control plane dies, and work goes on.")
	leader, err := s.leader(ctx)
	if err != nil {
		return err
	}
	if err := s.tarn(ctx, typed, "dev", "kill", leader); err != nil {
		return err
	}
	start := time.Now()
	if err := s.tarn(ctx, typed, "snapshot", "create", shareName, "leaderless", "--wait"); err != nil {
		return err
	}
	s.detail("   %s after the kill", time.Since(start).Round(10*time.Millisecond))
	next, err := s.leader(ctx)
	if err != nil {
		return err
	}
	if err := s.check(next != leader, "%s leads instead of %s", next, leader); err != nil {
		return err
	}
	dir, err := s.mountpoint(ctx, s.second)
	if err != nil {
		return err
	}
	if err := s.files.Write(dir+"/while-a-node-is-down", 100_000); err != nil {
		return err
	}
	if err := s.sameBytes(ctx, s.second, s.first, "new writes still reach the copy"); err != nil {
		return err
	}
	if err := s.tarn(ctx, typed, "dev", "start", leader); err != nil {
		return err
	}
	return s.tarn(ctx, hidden, "operator", "raft", "list")
}

// leader waits for a Raft leader and returns its name.
func (s *story) leader(ctx context.Context) (name string, err error) {
	err = s.until(ctx, "there is a leader", func(ctx context.Context) (bool, error) {
		status, err := s.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{})
		if err != nil {
			return false, err
		}
		for _, n := range s.cluster.Nodes() {
			if n.Address() == status.GetLeaderAddress() {
				name = n.Name
			}
		}
		return name != "", nil
	})
	return name, err
}

func (s *story) loseAgent(ctx context.Context) error {
	node, err := s.hostOf(ctx, s.first)
	if err != nil {
		return err
	}
	s.title("The host of the copy dies. When it is back, it fetches only what it has missed.")
	if err := s.tarn(ctx, typed, "dev", "kill", node); err != nil {
		return err
	}
	dir, err := s.mountpoint(ctx, s.second)
	if err != nil {
		return err
	}
	before := s.files.Bytes
	if err := s.files.Write(dir+"/while-the-copy-is-down", 500_000); err != nil {
		return err
	}
	samples, err := s.sampleLag(ctx, s.first, s.cluster.Paced(4*time.Second))
	if err != nil {
		return err
	}
	from, to := samples[0], samples[len(samples)-1]
	if err := s.check(to > from+time.Second, "the copy's lag rose from %.1f s to %.1f s", from.Seconds(), to.Seconds()); err != nil {
		return err
	}
	if err := s.tarn(ctx, typed, "dev", "start", node); err != nil {
		return err
	}
	if err := s.sameBytes(ctx, s.second, s.first, "the copy has caught up"); err != nil {
		return err
	}
	return s.caughtUpByIncrement(ctx, node, before)
}

// caughtUpByIncrement checks that the restarted agent received far less than the whole share. Its byte
// counter began at zero, so it shows the cost of catching up.
func (s *story) caughtUpByIncrement(ctx context.Context, node string, whole int64) error {
	var moved float64
	err := s.until(ctx, "the agent's counter shows the increment", func(ctx context.Context) (bool, error) {
		page, err := s.metrics(ctx, node)
		moved = sumOf(page, "tarn_transfer_bytes_total", `direction="receive"`)
		return moved > 0, err
	})
	if err != nil {
		return err
	}
	if err := s.check(int64(moved) < whole/4, "catching up moved %.1f MiB of %.1f MiB", moved/(1<<20), float64(whole)/(1<<20)); err != nil {
		return err
	}
	err = s.until(ctx, "the replica is in_sync again", func(ctx context.Context) (bool, error) {
		r, err := s.replica(ctx, s.first)
		return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC, err
	})
	if err != nil {
		return err
	}
	return s.tarn(ctx, hidden, "replica", "list", "--share", shareName)
}

// metrics fetches a node's /metrics page.
func (s *story) metrics(ctx context.Context, node string) (string, error) {
	n, err := s.cluster.Node(node)
	if err != nil {
		return "", err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Admin()+"/metrics", nil)
	if err != nil {
		return "", err
	}
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(io.LimitReader(answer.Body, 16<<20))
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("scrape %s: %s", node, answer.Status)
	}
	return string(body), err
}

// sumOf adds up the samples of a metric that carry a label.
func sumOf(page, name, label string) (sum float64) {
	for line := range strings.Lines(page) {
		if !strings.HasPrefix(line, name+"{") || !strings.Contains(line, label) {
			continue
		}
		fields := strings.Fields(line)
		if v, err := strconv.ParseFloat(fields[len(fields)-1], 64); err == nil {
			sum += v
		}
	}
	return sum
}

// scrape checks that every process serves /metrics, and saves the pages if Config.Scrape is set.
func (s *story) scrape(ctx context.Context) error {
	s.title("Every process has metrics. This command prints a configuration for Prometheus.")
	if err := s.tarn(ctx, typed, "prometheus"); err != nil {
		return err
	}
	if s.cfg.Scrape != "" {
		if err := os.MkdirAll(s.cfg.Scrape, 0o755); err != nil {
			return fmt.Errorf("make scrape directory: %w", err)
		}
	}
	for _, n := range s.cluster.Nodes() {
		var page string
		err := s.until(ctx, n.Name+" answers a scrape", func(ctx context.Context) (_ bool, err error) {
			page, err = s.metrics(ctx, n.Name)
			return err == nil, err
		})
		if err != nil {
			return err
		}
		if s.cfg.Scrape == "" {
			continue
		}
		if err := os.WriteFile(filepath.Join(s.cfg.Scrape, n.Name+".prom"), []byte(page), 0o644); err != nil {
			return fmt.Errorf("save scrape: %w", err)
		}
	}
	return s.check(true, "all %d processes answer /metrics", len(s.cluster.Nodes()))
}

func (s *story) deleteAll(ctx context.Context) error {
	s.title("The share is deleted: first its snapshots and its copy, then itself and its type.")
	var dirs []string
	for _, id := range []string{s.first, s.second} {
		dir, err := s.mountpoint(ctx, id)
		if err != nil {
			return err
		}
		dirs = append(dirs, dir)
	}
	err := s.tarnEach(ctx, typed, [][]string{
		{"snapshot", "delete", "noon", "leaderless", "--wait"},
		{"replica", "delete", shareName + "/" + nextZone, "--wait"},
		{"share", "delete", shareName, "--wait"},
		{"share-type", "delete", typeName},
	})
	if err != nil {
		return err
	}
	_, err = s.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: s.share})
	if err := s.checkDetail(connect.CodeOf(err) == connect.CodeNotFound, "the share is gone"); err != nil {
		return err
	}
	for _, dir := range dirs {
		// An empty mountpoint may remain.
		entries, err := os.ReadDir(dir)
		if err := s.checkDetail(errors.Is(err, os.ErrNotExist) || err == nil && len(entries) == 0, "%s is gone", dir); err != nil {
			return err
		}
	}
	s.say("   ok: the share is gone, and so are its files on both hosts")
	return nil
}
