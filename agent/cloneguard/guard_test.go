package cloneguard

import (
	"log/slog"
	"os"
	"testing"
)

func TestOnlyLife(t *testing.T) {
	dir := t.TempDir()
	open := func(machine string, over bool) *Guard {
		t.Helper()
		o, err := Open(dir, machine, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if o.Superseded() != over {
			t.Errorf("machine %q: over is %t", machine, o.Superseded())
		}
		return o
	}
	o := open("a", false)
	ctx, cancel := o.UntilSuperseded(t.Context())
	defer cancel()
	if o.Supersede(); ctx.Err() == nil || !o.Superseded() {
		t.Fatal(ctx.Err(), o.Superseded())
	}
	ctx, cancel = o.UntilSuperseded(t.Context())
	defer cancel()
	if ctx.Err() == nil {
		t.Error("work goes on after the end")
	}
	open("a", true)
	open("", true) // a machine that cannot say which boot it is in
	open("b", false)
	open("a", false) // it was forgotten
	o = open("", false)
	o.Supersede()
	open("a", true) // nobody knows of which boot this is
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 1 {
		t.Error(entries, err)
	}
}
