package pools

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"tarn/agent/inventory"
	"tarn/agent/replicate"
	"tarn/zfs"
)

// exporting is a pool on which ZFS itself exports some datasets.
type exporting struct {
	inventory.Engine
	all map[string]zfs.Properties
}

func (e exporting) AllProperties(context.Context, string, bool) (map[string]zfs.Properties, error) {
	return e.all, nil
}

func TestExportsOfZFSItselfAreSwitchedOff(t *testing.T) {
	on := func(source zfs.Source) zfs.Property { return zfs.Property{Value: "on", Source: source} }
	errSet := errors.New("read-only pool")
	var set []string
	p := &Properties{Workers: func() []*replicate.Worker { return nil }, Log: slog.New(slog.DiscardHandler), Inventory: inventory.New(exporting{all: map[string]zfs.Properties{
		"t/other":  {"sharenfs": on(zfs.SourceLocal)},
		"t/tarn":   {"sharenfs": on(zfs.SourceInherited), "sharesmb": {Value: "off"}},
		"t/tarn/a": {"sharenfs": on(zfs.SourceLocal), "sharesmb": on(zfs.SourceReceived)},
		"t/tarn/b": {"sharenfs": on(zfs.SourceInherited)},
		"t/tarn/c": {"sharenfs": {Value: "off", Source: zfs.SourceLocal}},
	}}, "t/tarn")}
	p.Set = func(_ context.Context, name string, props map[string]string) error {
		set = append(set, fmt.Sprint(name, " ", props))
		return errSet
	}
	err := p.look(t.Context())
	slices.Sort(set)
	if want := []string{"t/tarn map[sharenfs:off]", "t/tarn/a map[sharenfs:off sharesmb:off]"}; !errors.Is(err, errSet) || !slices.Equal(set, want) {
		t.Errorf("set %q, want %q; %v", set, want, err)
	}
}
