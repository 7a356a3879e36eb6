package zfs_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

func poolStatus(t *testing.T, h *zfs.Host) zfs.PoolStatus {
	t.Helper()
	list, err := h.Pools(t.Context())
	ok(t, err)
	return list[0]
}

// spaceHost returns a host whose pool p has 3000 raw bytes. zfs get runs a script, and zpool list reads the file health.
func spaceHost(t *testing.T, script string) (h *zfs.Host, dir string) {
	cfg, dir := fake(t, `row() { printf '%s\t%s\t%s\t-\n' "$@"; }; `+script)
	zpool := `[ "$1" != list ] || printf 'p\t7\t%s\t3000\t2900\n' $(cat ` + dir + "/health)"
	ok(t, errors.Join(os.WriteFile(cfg.Zpool, []byte("#!/bin/sh\n"+zpool+"\n"), 0o700), os.WriteFile(dir+"/health", []byte("ONLINE"), 0o600)))
	return openWith(t, cfg), dir
}

func TestFreeSpaceIsWhatADatasetCanWrite(t *testing.T) {
	for name, c := range map[string]struct {
		script     string
		size, free int64
	}{
		"parity":                    {"row p used 100 p available 1900", 2000, 1900},
		"refreservation at the top": {"row p used 600 p available 1900 p usedbyrefreservation 500", 2000, 1400},
		"refquota at the top": {
			"row p used 600 p available 5 p refquota 10 p/a available 1400 p/own available 1900 p/own reservation 500 p/own/b available 1900", 2000, 1400,
		},
		"never measured": {"exit 1", 3000, 2900},
	} {
		h, _ := spaceHost(t, c.script)
		if p := poolStatus(t, h); p.Size != c.size || p.Free != c.free {
			t.Errorf("%s: %+v", name, p)
		}
	}
}

func TestHangingMeasurementHidesNoSuspension(t *testing.T) {
	t.Parallel()
	h, dir := spaceHost(t, `[ ! -e $dir/gate ] || { echo >>$dir/calls; cat $dir/gate; rm $dir/gate; }; row p used 100 p available 1900`)
	poolStatus(t, h)
	ok(t, syscall.Mkfifo(dir+"/gate", 0o600))
	for _, health := range []string{"SUSPENDED", "ONLINE", "ONLINE", "SUSPENDED"} {
		ok(t, os.WriteFile(dir+"/health", []byte(health), 0o600))
		if p := poolStatus(t, h); p.Health != health || p.Free != 1900 {
			t.Errorf("%s: %+v", health, p)
		}
	}
	ok(t, os.WriteFile(dir+"/gate", nil, 0o600))
	if calls, _ := os.ReadFile(dir + "/calls"); len(calls) != 1 {
		t.Errorf("%d commands hang", len(calls))
	}
}

func TestSteadyPoolIsNotSearchedForReservations(t *testing.T) {
	h, dir := spaceHost(t, `case "$*" in *' -r '*) echo >>$dir/calls;; esac; row p used 100 p available 1900`)
	for range 3 {
		poolStatus(t, h)
	}
	if calls, _ := os.ReadFile(dir + "/calls"); len(calls) != 1 {
		t.Errorf("%d listings of the whole pool", len(calls))
	}
}

func TestReservationsWithinAnotherAreLeftOut(t *testing.T) {
	got := zfs.Reservations([]zfs.Dataset{
		{Name: "p", Reservation: 900, Used: 200},
		{Name: "p/full", Reservation: 10, Used: 90},
		{Name: "p/full/disk", UnusedRefReservation: 20},
		{Name: "p/vm", Reservation: 100, Used: 60},
		{Name: "p/vm/a/disk", UnusedRefReservation: 50},
	})
	if want := []zfs.Reservation{{Dataset: "p/vm", Descendants: true, Unused: 40}, {Dataset: "p/full/disk", Unused: 20}}; !slices.Equal(got, want) {
		t.Errorf("%+v", got)
	}
}

func TestReservationIsNamedAndItsAdviceWorks(t *testing.T) {
	pool := realzfs.NewPool(t, 256)
	h, ctx := open(t, pool), t.Context()
	sent, _ := share(t, h, pool, "sent", 12<<20)
	ok(t, h.Snapshot(ctx, sent+"@1"))
	stream := record(t, h, zfs.SendRequest{Dataset: sent, To: "1"})
	db, _ := share(t, h, pool, "db", 12<<20)
	ok(t, errors.Join(h.Unmount(ctx, db, false), h.Sync(ctx, pool.Name)))
	ok(t, h.Set(ctx, db, map[string]string{"refreservation": fmt.Sprint(poolStatus(t, h).Free + 8<<20)}))
	receive := func() error {
		return h.Receive(ctx, zfs.ReceiveRequest{Target: pool.Name + "/copy@1"}, strings.NewReader(string(stream)))
	}
	for _, err := range []error{h.Snapshot(ctx, db+"@1"), receive()} {
		if fails(t, err, zfs.ErrNoSpace); !strings.Contains(err.Error(), "`zfs set refreservation=none "+db+"`") || strings.Contains(err.Error(), "disks") {
			t.Error(err)
		}
	}
	if p := poolStatus(t, h); p.Free > 8<<20 || len(p.Reservations) != 1 || p.Reservations[0].Dataset != db {
		t.Errorf("%+v", p)
	}
	ok(t, realzfs.Zfs("set", "refreservation=none", db))
	ok(t, errors.Join(h.Snapshot(ctx, db+"@1"), receive()))
}
