package controlplane

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tarn/internal/durable"
	"tarn/internal/loop"
)

// membersFile, in the data directory, has the addresses of the cluster's nodes. The commands of this machine need them
// while its node is down: those of its configuration may all have been replaced.
const membersFile = "members"

// membersEvery is how often the file is compared with the cluster.
const membersEvery = 10 * time.Second

// noteMembers keeps membersFile up to date until ctx ends.
func (n *Node) noteMembers(ctx context.Context) error {
	for loop.Sleep(ctx, membersEvery) == nil {
		servers, _ := n.consensus.Servers() // a node that knows none keeps the file
		var addresses []string
		for _, s := range servers {
			addresses = append(addresses, s.Addr)
		}
		if len(addresses) == 0 || slices.Equal(addresses, WithMembers(nil, n.cfg.DataDir)) {
			continue
		}
		if err := durable.Replace(filepath.Join(n.cfg.DataDir, membersFile), []byte(strings.Join(addresses, "\n")+"\n")); err != nil {
			n.log.Debug("the addresses of the nodes are not saved", "err", err)
		}
	}
	return nil
}

// WithMembers adds to some addresses those that the node with this data directory has last known, if there is one.
func WithMembers(addresses []string, dataDir string) []string {
	text, _ := os.ReadFile(filepath.Join(dataDir, membersFile))
	for member := range strings.FieldsSeq(string(text)) {
		if !slices.Contains(addresses, member) {
			addresses = append(addresses, member)
		}
	}
	return addresses
}
