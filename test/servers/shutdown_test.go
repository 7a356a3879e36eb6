package servers

import (
	"strings"
	"testing"
)

// TestCleanShutdown takes a share over from a server that was shut down. No loss is stated, and the client of the
// service address goes on with its open files. Its synced writes leave an intent log, which the next import claims.
func TestCleanShutdown(t *testing.T) {
	s := newSite(t, false)
	var w *writers
	s.step("setup", func() {
		s.together(s1.boots(), s2.boots(), client.boots("nopool"))
		s.together(s1.runs(install), s2.runs(install))
		s.pair(twoServers)
		s.sh(s1, "zfs create tank/home; chmod 1777 /tank/home")
		s.types(s1, twoServers, replicateHome)
		s.serviceAddresses()
		s.address("home", "192.0.2.200")
		s.until(client, "showmount -e 192.0.2.200")
		s.until(s1, "tarn check")
	})
	s.step("takeover", func() {
		w = s.write(movingShare)
		s.do("halt", string(s1))
		s.until(s2, "tarn takeover --s1-is-off")
		s.statesNoLoss()
		w.goOn()
	})
	s.step("return", func() {
		s.do("on", string(s1))
		s.until(s2, "tarn replica list --share home | grep 'in_sync.* s1@'")
		s.until(s2, `tarn share show home -o json | tr -d ' \n' | grep -F '"unchecked_losses":[]'`)
		s.statesNoLoss()
		s.sh(s1, "zfs list -Ho name >/run/datasets; ! grep '/\\.divergent/' /run/datasets")
		s.until(s2, "tarn check")
		w.end(s2)
	})
}

func (s *site) statesNoLoss() {
	s.t.Helper()
	if out := s.sh(s2, "tarn share show home; tarn status || true"); strings.Contains(out, "acknowledge-loss") {
		s.t.Errorf("a loss is stated:\n%s", out)
	}
}
