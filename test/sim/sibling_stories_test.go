package sim

import (
	"errors"
	"testing"

	"tarn/agent/adoption"
	"tarn/agent/offsite"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// sendEach sends snapshots of a dataset, the first one in full.
func sendEach(from, to *memzfs.Host, dataset, target string, snapshots ...string) error {
	base := ""
	for _, name := range snapshots {
		stream, err := from.Send(byTool, zfs.SendRequest{Dataset: dataset, To: name, From: base})
		if err != nil {
			return err
		}
		if err := errors.Join(to.Receive(byTool, zfs.ReceiveRequest{Target: target + "@" + name}, stream), stream.Close()); err != nil {
			return err
		}
		base = "@" + name
	}
	return nil
}

// offerSibling makes a dataset from the snapshots of a host's only share, and offers its copy on the off-site host.
func (w *world) offerSibling(args []string) error {
	const sibling, old, template, own = poolName + "/sibling", toolPrefix + "old", toolPrefix + "template", toolPrefix + "own"
	box := w.machine("box").host.pool.Load()
	w.must(w.runTool(w.machine(args[0]), func(pool *memzfs.Host, d memzfs.Image) error {
		return errors.Join(
			pool.Snapshot(byTool, d.Name+"@"+old), pool.Snapshot(byTool, d.Name+"@"+template),
			sendEach(pool, pool, d.Name, sibling, old, template),
			pool.Snapshot(byTool, sibling+"@"+own),
			sendEach(pool, box, sibling, sibling, old, template, own),
		)
	}))
	root := offsite.Local{Engine: box}
	plan, err := root.PlanTake(byTool, sibling, poolName+"/tarn", false)
	w.must(err)
	return root.Take(byTool, plan[0])
}

func (w *world) expectOfferLeft([]string) error {
	left, err := adoption.ListOffers(byTool, w.machine("box").host.pool.Load(), poolName+"/tarn")
	if len(left) != 1 {
		w.broken(historyIsKept, "a copy has continued from the offer of another dataset")
	}
	return err
}

func TestCopyLeavesTheOfferOfASibling(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, Offsite: true}, `
		0s share a s1 dr manual
		0s calm
		5s offer-sibling s1
		1s copy a box
		30s expect-offer-left
	`)
}
