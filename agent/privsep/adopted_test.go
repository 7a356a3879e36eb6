package privsep

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"tarn/agent/inplace"
)

// The helper allows with a dataset outside of the base what puts it back as it was, and no more.
func TestAdoptionWidensLittle(t *testing.T) {
	dir, ran := t.TempDir(), []string{}
	tools := func(tool string, args []string) (*exec.Cmd, error) {
		ran = append(ran, strings.Join(args, " "))
		out := map[string]string{"list": `filesystem\n`, "get": `mountpoint\t/home\ncanmount\ton\nsharenfs\trw=@10.0.0.0/8\n`}[args[0]]
		switch args[len(args)-1] {
		case "tank/parent":
			out += out
		case "tank/etc":
			out = strings.Replace(out, "/home", "/etc", 1)
		case "tank/nested":
			out = strings.Replace(out, "/home", "/home/u/link", 1)
		}
		return shell("printf '"+out+"'")(tool, args)
	}
	for line := range strings.Lines(`no  set tarn:managed-from=tank/home tank/home
		adopt
		no  unmount tank/home
		no  set tarn:managed-from=tank tank
		no  set tarn:managed-from=tank/parent tank/parent
		no  set tarn:managed-from=tank/etc tank/etc
		no  set tarn:managed-from=rpool/root rpool/root
		yes set tarn:managed-from=tank/home tank/home
		yes unmount tank/home
		no  set mountpoint=/home tank/tarn/r
		yes rename tank/home tank/tarn/r
		yes set mountpoint=/home tank/tarn/r
		no  set mountpoint=/home tank/tarn
		no  set mountpoint=/etc tank/tarn/r
		no  set tarn:managed-from=tank/nested tank/nested
		no  rename tank/tarn/r tank/other
		yes rename tank/tarn/r tank/home
		yes set canmount=on sharenfs=rw=@10.0.0.0/8 mountpoint=/home tank/home
		no  set sharenfs=on tank/home
		no  set mountpoint=/etc tank/home
		no  inherit setuid tank/home
		no  destroy tank/home`) {
		words := strings.Fields(line)
		if words[0] == "adopt" {
			ran = append(ran, "adopt")
			continue
		}
		places, err := inplace.Open(inplace.Config{Dir: dir}) // each call is that of a new helper
		if err != nil {
			t.Fatal(err)
		}
		s := NewServer(Config{Policy: Policy{Pools: []Pool{{Name: "tank"}}, Base: "tarn", Adopt: len(ran) > 0, Places: places}, Command: tools})
		if _, err := s.allow(t.Context(), call{Verb: toolZFS, Args: words[1:]}); (err == nil) != (words[0] == "yes") {
			t.Errorf("%v: %v", words, err)
		}
	}
	if !slices.Contains(ran, "set setuid=off tank/home") || !slices.Contains(ran, "set setuid=off tank/tarn/r") {
		t.Errorf("set-user-id files count after a rename: %q", ran)
	}
}
