package client

import (
	"net"
	"os"
	"slices"
	"strings"

	"tarn/internal/durable"
)

// Config.NodesFile has two lines: the configured addresses, and the addresses of all nodes of the
// cluster that answered at them.

// keptNodes returns the node addresses cached in NodesFile. It ignores a file that was written for
// other configured addresses, which may belong to another cluster with the same authority, such as one
// restored from a backup.
func (c *Config) keptNodes() []string {
	text, _ := os.ReadFile(c.NodesFile) // an unreadable file is replaced after the first response
	configured, members, _ := strings.Cut(string(text), "\n")
	if !slices.Equal(strings.Fields(configured), c.Addresses) {
		return nil
	}
	return addressesIn(members)
}

// keepNodes takes the node addresses from a NodesHeader, and writes them to NodesFile if they have
// changed.
func (f *follower) keepNodes(said string) {
	members := addressesIn(said)
	if f.cfg.NodesFile == "" || len(members) == 0 {
		return
	}
	f.nodes.keeping.Lock()
	defer f.nodes.keeping.Unlock()
	if !f.nodes.setMembers(members) {
		return
	}
	text := strings.Join(f.cfg.Addresses, " ") + "\n" + strings.Join(members, " ") + "\n"
	if err := durable.Replace(f.cfg.NodesFile, []byte(text)); err != nil {
		f.cfg.Logger.Info("the addresses of the control-plane nodes are not kept for the next start", "err", err)
	}
}

func addressesIn(text string) []string {
	return slices.DeleteFunc(strings.Fields(text), func(word string) bool {
		_, _, err := net.SplitHostPort(word)
		return err != nil
	})
}
