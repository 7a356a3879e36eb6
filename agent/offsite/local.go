package offsite

import (
	"cmp"
	"os"
	"slices"
	"syscall"

	"tarn/agent/replicate"
)

// Local is root's access to the copies on an off-site host. It needs neither the agent nor the cluster.
type Local struct {
	*Ledger
	Dir    string
	Engine replicate.Engine
	// Roots are the base datasets of the host's pools.
	Roots []string
}

// Release lets the agent carry out waiting orders at its next contact with the cluster.
func (l Local) Release(orders []*Order) error {
	var text string
	for _, o := range l.Orders {
		if o.Due || slices.Contains(orders, o) {
			text += o.receipt() + "\n"
		}
	}
	return l.write(releasedFile, text)
}

// SetReceiver stores the URL to which the host sends its own notifications.
func (l Local) SetReceiver(url string) error { return l.write(notifyFile, url+"\n") }

// write writes a file for the agent. It follows no link out of the agent's directory.
func (l Local) write(name, text string) error {
	root, err := os.OpenRoot(l.Dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // WriteFile reports its own errors
	info, err := root.Stat(".")
	if err != nil {
		return err
	}
	owner, _ := info.Sys().(*syscall.Stat_t)
	return cmp.Or(root.WriteFile(name, []byte(text), 0o600), root.Lchown(name, int(owner.Uid), int(owner.Gid)))
}
