package local

import (
	"io"
	"testing"

	"tarn/cmd/tarn/command"
)

func quietApp() *App { return &App{App: command.NewApp(nil, nil, io.Discard, io.Discard)} }

func TestOnlyAClientCertificateHasAProject(t *testing.T) {
	a, dir := quietApp(), t.TempDir()
	wantUsage(t, "init", (&pkiInit{Cluster: "c", Dir: dir}).Run(a), "")
	for role, want := range map[string]string{"client": "", "operator": "--for-project"} {
		wantUsage(t, role, (&pkiIssue{Role: role, CA: dir, Dir: t.TempDir(), ForProject: "p"}).Run(a), want)
	}
}

func TestDevRefusesFlagsThatItsClusterLacks(t *testing.T) {
	a, d := quietApp(), &DevCmd{State: t.TempDir()}
	first := devUp{Servers: 1, Agents: 2}
	for _, c := range []struct {
		up   devUp
		want string
	}{
		{first, ""},
		{first, ""},
		{devUp{}, ""},
		{devUp{Agents: 3}, "made with --agents 2"},
		{devUp{Storage: "zfs"}, "made with --storage dir"},
		{devUp{Ephemeral: true}, "--state does not go with --ephemeral"},
	} {
		_, err := c.up.cluster(a, d)
		wantUsage(t, "dev up", err, c.want)
	}
}

func TestLostNeedsATakeover(t *testing.T) {
	wantUsage(t, "the other server", quietApp().checkGivenUp("s2", "s2"), "--lost s2")
	wantUsage(t, "repeated", quietApp().checkGivenUp("s2", ""), "")
}
