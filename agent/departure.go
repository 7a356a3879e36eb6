package agent

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	tarnv1 "tarn/proto/tarn/v1"
)

// departure returns the text of conf.LeavingFile, and whether that announces a departure now.
func (a *Agent) departure() (text string, announced bool) {
	file, err := os.Open(filepath.Join(a.cfg.DataDir, conf.LeavingFile))
	if err != nil {
		return "", false
	}
	defer file.Close() //nolint:errcheck // it was not written
	content, err := io.ReadAll(file)
	return string(content), err == nil && errors.Is(syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// stayingAtDeparture returns the replicas that stay mounted although the agent stops. The dead-man guards them until
// the cluster has ended their shares, so that no copy is promoted beside them.
func (a *Agent) stayingAtDeparture() map[string]bool {
	text, announced := a.departure()
	if !announced {
		return nil
	}
	replicas := map[string]string{} // by share
	for _, as := range a.workers.Assignments() {
		if as.GetRole() == tarnv1.Role_ROLE_ACTIVE && a.cfg.Layout().Place(as) != "" {
			replicas[as.GetShareId()] = as.GetReplicaId()
		}
	}
	var answer *tarnv1.LeaveResponse
	if text == conf.TellCluster {
		var err error
		if answer, err = hostparts.Leave(context.Background(), a.cfg, slices.Sorted(maps.Keys(replicas)), false); err != nil {
			a.cfg.Logger.Warn("the cluster has not ended this host's shares, so they are unmounted", "err", err)
			return nil
		}
	}
	staying := map[string]bool{}
	for share, id := range replicas {
		staying[id] = !slices.Contains(answer.GetContinuedShareIds(), share)
	}
	return staying
}
