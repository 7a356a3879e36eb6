package writable

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// outcome is the experience of a writer since its start.
type outcome struct {
	Longest   time.Duration // of a write with its fsync
	Errors    []string
	Confirmed []string
}

// write is a program that appends and syncs a record each second, under an fcntl lock if the path ends
// with "lock". It opens the file again after an error. For each line of input it prints its outcome.
func write(path string) {
	var o outcome
	var file *os.File
	asked := make(chan bool)
	go func() {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			asked <- true
		}
		os.Exit(0)
	}()
	for n, answer := 0, false; ; n++ {
		var err error
		began, record := time.Now(), fmt.Sprintf("%07d\n", n)
		if file == nil {
			file, err = os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
			if err == nil && strings.HasSuffix(path, "lock") {
				err = unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
			}
		}
		if err == nil {
			_, err = file.WriteString(record)
			err = errors.Join(err, file.Sync())
		}
		if o.Longest = max(o.Longest, time.Since(began)); err == nil {
			o.Confirmed = append(o.Confirmed, record)
		} else {
			_, file, o.Errors = file.Close(), nil, append(o.Errors, err.Error())
		}
		if answer {
			_ = json.NewEncoder(os.Stdout).Encode(o)
		}
		select {
		case answer = <-asked:
		case <-time.After(time.Second):
			answer = false
		}
	}
}

// writer runs write in a process of its own: a process with open NFS files cannot start programs while
// their server is away.
type writer struct {
	name string
	ask  func() outcome // returns after one more write
	stop func()
}

func (s *site) writer(path string) writer {
	cmd := exec.Command(s.binary, "write", path)
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	s.must(cmd.Start())
	answers := json.NewDecoder(out)
	ask := func() (o outcome) {
		s.t.Helper()
		s.must(out.(*os.File).SetDeadline(time.Now().Add(patience)))
		_, err := fmt.Fprintln(in)
		if err = errors.Join(err, answers.Decode(&o)); err != nil {
			s.t.Fatalf("the writer of %s: %v", path, err)
		}
		return o
	}
	return writer{filepath.Base(path), ask, func() { s.must(errors.Join(in.Close(), cmd.Wait())) }}
}
