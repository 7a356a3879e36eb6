package sim

import (
	"testing"

	"tarn/agent"
	"tarn/internal/release"
)

// changeRelease restarts the agent of a host as one that reports the release "old" or "current".
func (w *world) changeRelease(args []string) error {
	w.machine(args[0]).host.release = map[string]release.Number{"old": release.Oldest - 1, "current": release.Current}[args[1]]
	return w.signal(args[0], agent.ErrRestart)
}

func TestRefusedOldAgentKeepsItsStandingRight(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		0s calm
		20s release s1 old
		70s release s1 current
		10s await
	`)
}
