package export

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// Before Linux 6.9 the state of NFSv4 clients ends with the clients alone: those that have a
// file of the share open, and no others.
func TestClientsWithOpenFilesAreEnded(t *testing.T) {
	k := newFakeServer(t)
	var st syscall.Stat_t
	if err := syscall.Stat(aMount, &st); err != nil {
		t.Fatal(err)
	}
	const line = "- 0x00000001aa: { type: open, access: rw, deny: --, superblock: \"%02x:%02x:34\", filename: \"%s\", owner: \"open id:\\x00\" }\n"
	here := func(name string) string {
		return fmt.Sprintf(line, unix.Major(uint64(st.Dev)), unix.Minor(uint64(st.Dev)), name)
	}
	other := fmt.Sprintf(line, 0x7f, 0x7f, "x")
	for id, states := range map[string]string{
		"1": other + here("s/f"), "2": other, "3": "",
		"4": fmt.Sprintf(line, 0x7f, 0x7f, here("a name")), "5": here("admin-revoked"),
	} {
		dir := filepath.Join(k.dir, "proc", "clients", id)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		for file, text := range map[string]string{"states": states, "ctl": "", "info": "clientid: 0x1\naddress: \"192.0.2." + id + ":705\"\n"} {
			if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	mustApply(t, k, aMount, exportsOf(shareFSID, rule("1", "10.0.0.1", rw)), false)
	names, err := KernelClients(k.config, aMount)
	if want := []string{`the NFS client 192.0.2.1 ("s/f")`, `the NFS client 192.0.2.5 ("admin-revoked")`}; err != nil || !slices.Equal(names, want) {
		t.Errorf("%q, %v, want %q", names, err, want)
	}
	mustRemove(t, k, aMount)
	for id, want := range map[string]string{"1": "expire\n", "2": "", "3": "", "4": "", "5": "expire\n"} {
		if told, err := os.ReadFile(filepath.Join(k.dir, "proc", "clients", id, "ctl")); err != nil || string(told) != want {
			t.Errorf("client %s was told %q, %v, want %q", id, told, err, want)
		}
	}
}

// What two kernels told of clients: one with files open, locked and delegated, and one whose
// files were taken from it.
func TestOpenFilesOfAClient(t *testing.T) {
	names := []string{"/a \"quoted\" name", "/locked", "/new\nline", "/read", "/top", "dir/f"}
	for _, c := range []struct {
		told   string
		device uint64
		addr   string
		files  []string
	}{
		{"6.1-v42", unix.Mkdev(0, 0x1c), "127.0.0.1", names},
		{"6.1-v40", unix.Mkdev(0, 0x1c), "::1", []string{"/read"}},
		{"6.1-v42", unix.Mkdev(0, 0x1d), "127.0.0.1", nil},
		{"6.12-v42", unix.Mkdev(0, 0x1e), "127.0.0.1", names},
		{"6.12-v40", unix.Mkdev(0, 0x1e), "::1", []string{"/read"}},
		{"6.12-revoked", unix.Mkdev(0, 0x1e), "127.0.0.1", nil},
		{"6.12-again", unix.Mkdev(0, 0x1e), "::1", []string{"/top"}},
	} {
		read := func(what string) string {
			data, err := os.ReadFile(filepath.Join("testdata", "nfsd", c.told+"."+what))
			if err != nil {
				t.Fatal(err)
			}
			return string(data)
		}
		if got := openOn(c.device, read("states")); !slices.Equal(got, c.files) {
			t.Errorf("%s has %q open on %x, want %q", c.told, got, c.device, c.files)
		}
		if got := clientAddress(read("info")); got != c.addr {
			t.Errorf("%s is at %s, want %s", c.told, got, c.addr)
		}
	}
}

func TestKernelTellsWhatItCanDo(t *testing.T) {
	config := KernelConfig{Proc: t.TempDir()}
	for _, step := range []struct {
		file              string
		serves, endsFiles bool
	}{{"", false, false}, {"threads", true, false}, {"clients", true, true}} {
		if err := os.MkdirAll(filepath.Join(config.Proc, step.file), 0o700); err != nil {
			t.Fatal(err)
		}
		if serves, ends := KernelServes(config); serves != step.serves || ends != step.endsFiles {
			t.Errorf("with %q: serves %t, ends clients %t", step.file, serves, ends)
		}
	}
}
