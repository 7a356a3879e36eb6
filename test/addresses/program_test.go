package addresses

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"
	"unsafe"

	"tarn/agent/deadman/wire"

	"golang.org/x/sys/unix"
)

// outcome is what one way of using a file has lived through since it was last asked.
type outcome struct {
	Longest time.Duration // without an answer
	Began   time.Duration // of that wait, since the boot
	Error   string        // the first one
	Lost    int           // records that were confirmed, and are not on the server
}

// use is a program that writes and syncs records in some ways: append, mmap or lock.
// For each line that it reads it prints their outcomes.
func use(prefix, every string, ways []string) {
	pause, _ := time.ParseDuration(every)
	all := map[string]*user{}
	for _, way := range ways {
		all[way] = &user{path: prefix + way, way: way, asked: make(chan chan outcome)}
		go all[way].run(pause)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		outcomes, answer := map[string]outcome{}, make(chan outcome)
		for way, u := range all {
			u.asked <- answer
			outcomes[way] = <-answer
		}
		_ = json.NewEncoder(os.Stdout).Encode(outcomes)
	}
}

type user struct {
	path, way string
	asked     chan chan outcome
	outcome

	file      *os.File
	mapped    []byte
	next      int
	confirmed [][]byte
}

const mappedBytes = 256 << 10

func (u *user) run(pause time.Duration) {
	for {
		select {
		case <-time.After(pause):
			u.step()
		case answer := <-u.asked:
			u.step()
			u.verify()
			answer <- u.outcome
			u.outcome, u.confirmed = outcome{}, nil
		}
	}
}

// step opens the file anew after an error, as a program would.
func (u *user) step() {
	u.next++
	began, record := wire.BootTime(), fmt.Appendf(nil, "%07d\n", u.next)
	err := u.write(record)
	if took := wire.BootTime() - began; took > u.Longest {
		u.Began, u.Longest = began, took
	}
	if err == nil {
		u.confirmed = append(u.confirmed, record)
		return
	}
	if _, u.file = u.file.Close(), nil; u.Error == "" {
		u.Error = err.Error()
	}
}

func (u *user) write(record []byte) error {
	if err := u.open(); err != nil {
		return err
	}
	if u.way == "mmap" {
		// The kernel copies: a page fault of the program's own would stop its other goroutines.
		mem, err := os.OpenFile("/proc/self/mem", os.O_WRONLY, 0)
		_, failed := mem.WriteAt(record, int64(uintptr(unsafe.Pointer(&u.mapped[u.next*len(record)%mappedBytes]))))
		return errors.Join(err, failed, mem.Close(), unix.Msync(u.mapped, unix.MS_SYNC))
	}
	_, err := u.file.Write(record)
	return errors.Join(err, u.file.Sync())
}

func (u *user) open() (err error) {
	if u.file != nil {
		return nil
	}
	u.file, err = os.OpenFile(u.path, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	switch {
	case err != nil:
	case u.way == "lock":
		err = unix.Flock(int(u.file.Fd()), unix.LOCK_EX)
	case u.way == "mmap":
		u.mapped, err = unix.Mmap(int(u.file.Fd()), 0, mappedBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		err = errors.Join(err, u.file.Truncate(mappedBytes))
	}
	return err
}

// verify reads past the client's cache.
func (u *user) verify() {
	f, _ := os.OpenFile(u.path, os.O_RDONLY|unix.O_DIRECT, 0)
	defer f.Close()
	content := make([]byte, mappedBytes)
	n, _ := f.Read(content)
	for _, record := range u.confirmed {
		if !bytes.Contains(content[:n], record) {
			u.Lost++
		}
	}
}

// program mounts a location on a machine and uses it. What it returns asks for the outcomes.
func (s *site) program(machine, options, location string, ways ...string) func() map[string]outcome {
	s.t.Helper()
	dir := s.mount(machine, options, location)
	cmd := exec.CommandContext(s.t.Context(), "/proc/self/exe", append([]string{"use", dir + "/" + filepath.Base(dir), every.String()}, ways...)...)
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	cmd.Stderr = os.Stderr
	s.must(cmd.Start())
	s.t.Cleanup(func() { go cmd.Wait() }) // it may wait for a server
	answers := json.NewDecoder(out)
	return func() (all map[string]outcome) {
		s.t.Helper()
		s.must(out.(*os.File).SetDeadline(time.Now().Add(3 * time.Minute)))
		_, err := fmt.Fprintln(in)
		s.must(errors.Join(err, answers.Decode(&all)))
		return all
	}
}

// mount gives each machine its name, by which NFSv4 tells clients apart.
func (s *site) mount(machine, options, location string) string {
	s.t.Helper()
	dir, err := os.MkdirTemp(s.dir, "mnt")
	s.must(err)
	s.sh(machine, "unshare -u sh -c 'hostname client"+machine+"; mount -t nfs -o retry=0,"+options+" "+location+" "+dir+"'")
	return dir
}
