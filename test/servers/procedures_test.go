package servers

import (
	"testing"

	"tarn/test/procedures"
)

// TestProcedures takes the tree of test/procedures through a shorter list, with the kernel's ZFS and NFS.
func TestProcedures(t *testing.T) {
	s := newSite(t, false)
	s.step("all", func() {
		site := procedures.Site{Machines: emulated{s}, Client: string(client), Interface: "eth0", Kernel: true, Tune: lengthenLeases + "; systemctl restart tarn-agent", Patience: patience}
		s.do(client.boots("nopool")...)
		procedures.Run(s.t, site, procedures.OnTheKernel())
	})
}

// emulated implements procedures.Machines.
type emulated struct{ *site }

func (e emulated) Boot(names ...string) {
	var boots [][]string
	for _, name := range names {
		boots = append(boots, machine(name).boots())
	}
	e.together(boots...)
}

func (e emulated) Try(name, script string) (string, error) {
	return e.machines(e.t.Context(), machine(name).runs(script)...)
}

func (e emulated) Off(name string) { e.do("off", name) }

func (e emulated) On(name string) { e.do("on", name) }
