package pools

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"tarn/zfs"
)

// hurtPool answers for two pools, one of which may be away.
type hurtPool struct {
	state  zfs.Integrity
	damage []zfs.Damage
	err    error
}

func (h *hurtPool) Integrity(context.Context, string) (zfs.Integrity, error) { return h.state, h.err }
func (h *hurtPool) Damage(context.Context, string) ([]zfs.Damage, error)     { return h.damage, h.err }

func TestDamagesAreRemembered(t *testing.T) {
	h := &hurtPool{state: zfs.Integrity{DataErrors: true}, damage: []zfs.Damage{{Dataset: "a/tarn/r", Place: "/f"}, {Dataset: "a/tarn/r", Snapshot: "s", Place: "/g"}}}
	d := &Damages{Storage: h, Pool: "a", GUID: func(string) zfs.GUID { return 1 }, Told: func() {}, Log: slog.New(slog.DiscardHandler)}
	if err := d.Of("a/tarn/r"); err != nil {
		t.Errorf("before the first look: %v", err)
	}
	d.look(t.Context())
	first := d.Of("a/tarn/r")
	if first == nil || !strings.Contains(first.Error(), "2 places") || !strings.Contains(first.Error(), "zpool status -v a") {
		t.Errorf("found %v", first)
	}
	for _, h.err = range []error{nil, zfs.ErrPoolUnavailable} {
		if d.look(t.Context()); !errors.Is(d.Of("a/tarn/r"), first) {
			t.Errorf("with %v the same trouble became %v", h.err, d.Of("a/tarn/r"))
		}
	}
	*h = hurtPool{}
	if d.look(t.Context()); d.Of("a/tarn/r") != nil || d.Report().GetDataErrors() != 0 {
		t.Errorf("healed, and still %v", d.Report())
	}
}

func TestWhereErrorsAre(t *testing.T) {
	aside, named, unnamed := zfs.Damage{Dataset: "a/tarn/.divergent/r-1"}, zfs.Damage{Dataset: "a/b"}, zfs.Damage{Place: "<0x2d>:<0x5>"}
	got := fmt.Sprint(locate(nil), locate([]zfs.Damage{named, unnamed}), locate([]zfs.Damage{aside, named}), locate([]zfs.Damage{aside}))
	if strings.ReplaceAll(got, "DATA_ERRORS_", "") != "UNNAMED UNNAMED NAMED ASIDE" {
		t.Error(got)
	}
}
