package addresses

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// An idle member gets no final snapshot. Its last writes arrive all the same, although ZFS has not counted them yet.
func TestKernelTreeLastWrites(t *testing.T) {
	s := newQuietSite(t).serveTree(5)
	s.sh("", "echo 600 >/sys/module/zfs/parameters/zfs_txg_timeout")
	s.sh("", "for d in mail www; do echo early | dd of=/srv/e/u0/$d/file conv=fsync; done") // a new ZIL waits for a transaction group
	s.tarn("replica resync many/agent2 --wait")
	written := s.beforeUnmount("agent1", func() error {
		const logged = "echo late | dd of=/srv/e/u0/www/file conv=notrunc,fsync"
		uncounted := fmt.Sprintf("for d in mail www; do zfs get -Hp -o value written %s/many/u0/$d | grep -x 0; done", s.poolOf("agent1"))
		return errors.Join(writeMapped("/srv/e/u0/mail/file", "late"), s.try("", logged), s.try("", uncounted))
	})
	s.move()
	s.must(<-written)
	s.sh("", "grep late /srv/f/many/u0/mail/file; grep late /srv/f/many/u0/www/file")
}

// beforeUnmount freezes a host's helper when that has suspended the first export, and calls write meanwhile.
func (s *site) beforeUnmount(host string, write func() error) <-chan error {
	var helper int
	text, err := os.ReadFile("/run/" + host + "-helper.pid")
	s.must(err)
	_, err = fmt.Sscan(string(text), &helper)
	s.must(err)
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	s.must(err)
	events := os.NewFile(uintptr(fd), "inotify")
	_, err = unix.InotifyAddWatch(fd, "/run/tarn-exports", unix.IN_DELETE)
	s.must(errors.Join(err, events.SetDeadline(time.Now().Add(5*time.Minute))))
	done := make(chan error, 1)
	go func() {
		_, err := events.Read(make([]byte, 4096))
		done <- errors.Join(err, unix.Kill(helper, unix.SIGSTOP), write(), unix.Kill(helper, unix.SIGCONT), events.Close())
	}()
	return done
}

// writeMapped leaves the text in a dirty page.
func writeMapped(name, text string) error {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	page, err := unix.Mmap(int(f.Fd()), 0, len(text), unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	copy(page, text)
	return unix.Munmap(page)
}
