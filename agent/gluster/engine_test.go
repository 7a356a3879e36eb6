package gluster

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/agent/mirror"
	"tarn/agent/netns"
	tarnv1 "tarn/proto/tarn/v1"
)

const someReplica, someShare = "11111111-1111-4111-8111-111111111111", "22222222-2222-4222-8222-222222222222"

func single() *tarnv1.Assignment {
	return &tarnv1.Assignment{ReplicaId: someReplica, ShareId: someShare, Mirror: &tarnv1.Mirror{
		Quorum: 1, Revision: 1, Slots: []*tarnv1.MirrorSlot{{ReplicaId: someReplica, State: complete}, {}, {}},
	}}
}

func lonely(dir string) Config {
	return Config{
		DataDir: dir, ExportHost: "host", Listen: netip.MustParseAddr("127.0.0.1"), FirstPort: 20480, LastPort: 20481, Clock: clock,
		Dial: func(context.Context, string, string, mirror.Purpose) (net.Conn, error) {
			return nil, errors.ErrUnsupported
		},
	}
}

func TestBadAssignmentsAreRefused(t *testing.T) {
	dir := t.TempDir()
	e, err := New(lonely(dir))
	if err != nil {
		t.Fatal(err)
	}
	for name, spoil := range map[string]func(*tarnv1.Assignment){
		"share id":       func(a *tarnv1.Assignment) { a.ShareId += "\n" },
		"replica id":     func(a *tarnv1.Assignment) { a.ReplicaId = "../x" },
		"no mirror":      func(a *tarnv1.Assignment) { a.Mirror = nil },
		"four slots":     func(a *tarnv1.Assignment) { a.Mirror.Slots = append(a.Mirror.Slots, nil) },
		"quorum 0":       func(a *tarnv1.Assignment) { a.Mirror.Quorum = 0 },
		"quorum 3":       func(a *tarnv1.Assignment) { a.Mirror.Quorum = 3 },
		"slot's id":      func(a *tarnv1.Assignment) { a.Mirror.Slots[1] = &tarnv1.MirrorSlot{ReplicaId: "x", State: complete} },
		"no state":       func(a *tarnv1.Assignment) { a.Mirror.Slots[1].ReplicaId = someShare },
		"unknown state":  func(a *tarnv1.Assignment) { a.Mirror.Slots[0].State = 9 },
		"in two slots":   func(a *tarnv1.Assignment) { a.Mirror.Slots[1] = a.Mirror.Slots[0] },
		"share network":  func(a *tarnv1.Assignment) { a.Exports = &tarnv1.Exports{ShareServer: &tarnv1.Endpoint{}} },
		"set-user-ID on": func(a *tarnv1.Assignment) { a.Root = &tarnv1.RootDirectory{Revision: 1, Mode: 0o4755} },
	} {
		a := single()
		spoil(a)
		if _, err := e.Apply(t.Context(), dir, a); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	for _, mountpoint := range []string{"", "/", "relative", dir + "/../x", dir + "/", dir + `/"`, dir + "/`", dir + "/\n"} {
		if _, err := e.Apply(t.Context(), mountpoint, single()); err == nil {
			t.Errorf("mountpoint %q is accepted", mountpoint)
		}
	}
	if _, err := e.Connect(t.Context(), dir, mirror.ForClients); err == nil {
		t.Error("an unknown brick accepts a connection")
	}
	if err := errors.Join(e.Remove(t.Context(), dir), Sever(t.Context(), dir, "pool/"+someReplica), Sever(t.Context(), dir, "pool/..")); err != nil {
		t.Error(err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestPortsAreKeptAndRunOut(t *testing.T) {
	config := lonely(t.TempDir())
	if err := os.Mkdir(stateDir(config.DataDir), 0o700); err != nil {
		t.Fatal(err)
	}
	p, again := &ports{config: config, held: map[uint16]bool{}}, &ports{config: config, held: map[uint16]bool{}}
	first, _ := p.take("a")
	second, _ := p.take("b")
	if _, err := p.take("c"); first == 0 || second == 0 || first == second || err == nil || !strings.Contains(err.Error(), "[writable] ports") {
		t.Fatalf("ports %d and %d, then %v", first, second, err)
	}
	if port, err := again.take("b"); port != second {
		t.Errorf("after a restart: port %d, %v, want %d", port, err, second)
	}
	if port, err := again.take("c"); port != first {
		t.Errorf("in place of a share that is gone: port %d, %v, want %d", port, err, first)
	}
}

func TestVersionsAreChecked(t *testing.T) {
	for said, want := range map[string]string{
		"glusterfs 10.3": "", "glusterfs 11.1": "", "NFS-Ganesha Release = V10.1": "", "glusterfs 9.2": "not 9.2", "glusterfs 12dev": "not 12dev", "": "no version",
	} {
		program := filepath.Join(t.TempDir(), "program")
		if err := os.WriteFile(program, []byte("#!/bin/sh\necho "+said), 0o700); err != nil {
			t.Fatal(err)
		}
		err := checkVersion(t.Context(), "GlusterFS", []int{10, 11}, install, program, "--version")
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: %v", said, err)
		}
	}
	t.Setenv("PATH", t.TempDir())
	if err := Check(t.Context()); !strings.Contains(fmt.Sprint(err), "apt install glusterfs-server") {
		t.Errorf("without programs: %v", err)
	}
}

func TestGlusterdIsNamed(t *testing.T) {
	requireEngine(t)
	in := netns.Namespace(filepath.Join(t.TempDir(), "net"))
	var glusterd net.Listener
	err := errors.Join(in.Make(), in.Do(func() (err error) { glusterd, err = net.Listen("tcp4", ":24007"); return err }))
	defer in.Destroy()
	if err != nil {
		t.Fatal(err)
	}
	defer glusterd.Close()
	if _, err := listenForHead(in); !strings.Contains(fmt.Sprint(err), "disable --now glusterd") {
		t.Error(err)
	}
}

func TestLongLogsAreShortened(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	if err := errors.Join(os.WriteFile(log, append(make([]byte, maxLog), "end"...), 0o600), trimLog(log)); err != nil {
		t.Fatal(err)
	}
	now, _ := os.ReadFile(log)
	if old, _ := os.ReadFile(log + ".1"); len(now) > 0 || len(old) > maxLog || !bytes.HasSuffix(old, []byte("end")) {
		t.Errorf("%d and %d bytes are left", len(now), len(old))
	}
}

// doomed names the directory of an engine that a test runs in another process.
const doomed = "TARN_TEST_DOOMED"

// runUntilKilled serves a replica, and prints a line when it is writable.
func runUntilKilled(dir string) {
	ctx := context.Background()
	e, _ := New(lonely(dir))
	go e.Run(ctx)
	for pause(ctx, 50*time.Millisecond) {
		if report, _ := e.Apply(ctx, dir+"/mount", single()); report.GetWritable() {
			fmt.Println("writable")
		}
	}
}

func TestProcessesDieWithTheEngine(t *testing.T) {
	c, dir := newCluster(t, 0), t.TempDir()
	c.must(os.Mkdir(dir+"/mount", 0o755))
	cmd := exec.CommandContext(c.ctx, os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), doomed+"="+dir), os.Stderr
	out, err := cmd.StdoutPipe()
	c.must(errors.Join(err, cmd.Start()))
	_, err = bufio.NewReader(out).ReadString('\n')
	c.must(errors.Join(err, cmd.Process.Signal(syscall.SIGKILL)))
	_ = cmd.Wait()
	h := &host{data: dir, id: someReplica}
	pids := []int{h.pid("brick-glusterfsd"), h.pid("own-ganesha.nfsd"), h.pid("own-dbus-daemon")}
	c.until("no process", func() bool {
		return !slices.ContainsFunc(pids, func(pid int) bool {
			line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			return pid == 0 || len(line) > 0
		})
	})
	e, err := New(lonely(dir))
	c.must(errors.Join(err, e.Remove(c.ctx, dir+"/mount")))
	if left, _ := os.ReadDir(runDir(dir)); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestOnlyTheProcessGetsItsVolfile(t *testing.T) {
	s := newResponder(uuid.NewString(), "the volfile")
	for name, want := range map[string]bool{s.name: true, "other": false} {
		near, far := net.Pipe()
		go func() { s.serve(far); far.Close() }()
		_ = writeRecord(near, appendOpaque(append(emptyCall(handshakeProgram, procGetSpec), words(0)...), name))
		if reply, _ := readRecord(near); bytes.Contains(reply, []byte("the volfile")) != want {
			t.Errorf("name %q gets %q", name, reply)
		}
		near.Close()
	}
}

func FuzzRecords(f *testing.F) {
	open := append(words(1, 0, 2, fileProgram, 400, procOpen, 7, 8, 0, 0, 0, 0), make([]byte, 20)...)
	f.Add(append(words(lastFragment|uint32(len(open))), open...))
	f.Add(words(lastFragment|12, 1, 1, 0))
	f.Fuzz(func(t *testing.T, data []byte) {
		if record, err := readRecord(bytes.NewReader(data)); err == nil {
			decodeReply(record)
		}
		var out bytes.Buffer
		var writes pendingWrites
		copyRecords(&out, bytes.NewReader(data), func(record decoder) bool {
			writes.add(decodeCall(record))
			r, _ := decodeReply(record)
			writes.refusedBy(r)
			return true
		})
		if !bytes.HasPrefix(data, out.Bytes()) {
			t.Errorf("%x was copied as %x", data, out.Bytes())
		}
		new(heldLocks).newLink("s", 0).called(call{program: fileProgram, procedure: procInodeLock + uint32(len(data)%6), credentials: data, arguments: bytes.Clone(data)})
		out.Reset()
		removedName(decodeCall(data))
		healedName(decodeCall(data))
		_ = copyRecord(&out, bufio.NewReader(bytes.NewReader(data)), func(record decoder) bool { reopenForWriting(decodeCall(record)); return true })
		changed := 0
		for i, b := range out.Bytes() {
			if b != data[i] {
				changed++
			}
		}
		if changed > 1 {
			t.Errorf("%x was copied as %x", data, out.Bytes())
		}
	})
}
