package agent

import (
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/workers/workerstest"
	tarnv1 "tarn/proto/tarn/v1"
)

// orderOfTree returns the order of a tree with the replicas top, ann, ann/mail and anna.
func orderOfTree() *exportOrder {
	w := workerstest.Fixed{}
	for _, id := range []string{"top", "ann", "ann/mail", "anna"} {
		as := &tarnv1.Assignment{
			ReplicaId: id, GroupId: "group", Role: tarnv1.Role_ROLE_ACTIVE, Path: "/srv/" + id,
			Exports: &tarnv1.Exports{Member: true, Rules: []*tarnv1.ExportRule{{}}},
		}
		if id == "top" {
			as.Path, as.Exports.Member = "/srv", false
		}
		w[id] = as
	}
	return &exportOrder{replicas: w}
}

func TestExportWaitsForTheMembersInsideIt(t *testing.T) {
	for name, c := range map[string]struct {
		replica  string
		exported []string // after a second
		held     bool
		want     time.Duration
	}{
		"all members":             {"top", []string{"ann", "ann/mail", "anna"}, true, time.Second},
		"only those below it":     {"ann", []string{"ann/mail"}, true, time.Second},
		"none inside":             {"anna", nil, true, 0},
		"a member never comes":    {"top", []string{"ann", "anna"}, true, memberPatience},
		"its own lease has ended": {"top", nil, false, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			o, begun := orderOfTree(), time.Now()
			time.AfterFunc(time.Second, func() {
				for _, id := range c.exported {
					o.exported.Store(id, true)
				}
			})
			o.awaitMembers(t.Context(), c.replica, func() bool { return c.held })
			if waited := time.Since(begun); waited < c.want || waited > c.want+orderPoll {
				t.Errorf("%s: waited %s, want %s", name, waited, c.want)
			}
		})
	}
}

func TestSuspensionWaitsBrieflyForTheExportsAroundIt(t *testing.T) {
	for other, want := range map[string]time.Duration{"top": parentPatience, "ann": parentPatience, "anna": 0} {
		synctest.Test(t, func(t *testing.T) {
			o, begun := orderOfTree(), time.Now()
			o.exported.Store("ann/mail", true)
			o.exported.Store(other, true)
			o.awaitParents(t.Context(), "ann/mail")
			if waited := time.Since(begun); waited != want {
				t.Errorf("beside %s: waited %s, want %s", other, waited, want)
			}
		})
	}
}

// Both addresses get a tree from the inside out, and the service address first.
func TestServiceAddressGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, held, events := orderOfTree(), func() bool { return true }, make(chan string, 6)
		replicas := o.replicas.(workerstest.Fixed)
		delete(replicas, "anna")
		for _, as := range replicas {
			as.Exports.Service = &tarnv1.Endpoint{}
		}
		for id := range replicas {
			go func() {
				o.serveAddressFirst(t.Context(), id, held, func() error { events <- "service " + id; return nil })
				o.awaitMembers(t.Context(), id, held)
				events <- "own " + id
				o.exported.Store(id, true)
			}()
		}
		for _, want := range []string{"service ann/mail", "service ann", "service top", "own ann/mail", "own ann", "own top"} {
			if got := <-events; got != want {
				t.Errorf("exported %s, want %s", got, want)
			}
		}
	})
}
