package rights

import (
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/conf"
	"tarn/agent/lease"
	"tarn/agent/netns"
	"tarn/agent/workers"
	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
)

func frontIsUnplugged() (netns.Unplugged, error) {
	return netns.Unplugged{Interfaces: map[string]bool{"eth0": true}, Addresses: map[netip.Addr]bool{netip.MustParseAddr("192.0.2.1"): true}}, nil
}

func twoLinks(exportHost string) *Settings {
	links := []config.Interface{{Name: "eth0", Tags: []string{"front"}}, {Name: "eth1", Tags: []string{"back"}}}
	cfg := &Settings{ExportHost: exportHost, Interfaces: links}
	cfg.Lease.Renew, cfg.Lease.Duration = 2*time.Second, 10*time.Second
	return cfg
}

// lostAfterALook asks twice, as an owner does that asks its copies again.
func lostAfterALook(c *carriers, cfg *Settings, as *tarnv1.Assignment) bool {
	c.lost(cfg, as)
	synctest.Wait()
	return c.lost(cfg, as)
}

func TestCarrierOfTheClientsCounts(t *testing.T) {
	front, back := &tarnv1.Endpoint{Tag: "front"}, &tarnv1.Endpoint{Tag: "back"}
	for name, c := range map[string]struct {
		host, listen string
		exports      *tarnv1.Exports
		lost         bool
	}{
		"exports":                 {host: "192.0.2.1", lost: true},
		"exports elsewhere":       {host: "192.0.2.2"},
		"a name":                  {host: "nfs.example"},
		"a name and an address":   {host: "nfs.example", listen: "192.0.2.1:2049", lost: true},
		"service address":         {host: "192.0.2.2", exports: &tarnv1.Exports{Service: front}, lost: true},
		"service address is fine": {host: "192.0.2.1", exports: &tarnv1.Exports{Service: back}},
		"share server":            {host: "192.0.2.2", exports: &tarnv1.Exports{ShareServer: front}, lost: true},
		"unknown tag":             {host: "192.0.2.1", exports: &tarnv1.Exports{Service: &tarnv1.Endpoint{Tag: "side"}}},
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg := twoLinks(c.host)
			cfg.ExportListen = c.listen
			if got := lostAfterALook(&carriers{find: frontIsUnplugged}, cfg, &tarnv1.Assignment{Exports: c.exports}); got != c.lost {
				t.Errorf("%s: lost is %v", name, got)
			}
		})
	}
}

func TestUnknownCarrierIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, c := twoLinks("192.0.2.1"), &carriers{find: frontIsUnplugged}
		lostAfterALook(c, cfg, nil)
		answers := make(chan error)
		c.find = func() (netns.Unplugged, error) { return netns.Unplugged{}, <-answers }
		<-time.After(time.Minute)
		if lostAfterALook(c, cfg, nil) {
			t.Error("an old look counts while the kernel hangs")
		}
		answers <- errors.New("interrupted")
		if synctest.Wait(); c.lost(cfg, nil) {
			t.Error("a failed look counts")
		}
	})
}

func TestOwnerWithoutCarrierDoesNotServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keeper, err := lease.NewKeeper(lease.Config{HostID: "h", SessionID: "s", Renewer: renewer{}, Every: time.Second, Margin: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		keeper.Resume(lease.Right{ReplicaID: "owner", Epoch: 1, Standing: true})
		l := &Holder{Lease: keeper, cfg: *twoLinks("192.0.2.1"), replicas: workers.NewSet(conf.Layout{})}
		l.carriers.find = frontIsUnplugged
		if !l.serves("owner") {
			t.Error("it does not serve although nothing is known")
		}
		if synctest.Wait(); l.serves("owner") {
			t.Error("it serves without a carrier")
		}
	})
}
