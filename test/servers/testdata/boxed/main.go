// Boxed runs in a container. Each second it writes a line to the member /data/db, and prints it once it is on disk. It
// also changes a file in /data through a mapping, for which it has no descriptor. Once /data/stubborn exists, only
// SIGKILL ends it.
package main

import (
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	must(os.ReadFile("/data/db/member")) // the directory below the member's mount lacks it
	lines := must(os.OpenFile("/data/db/lines", os.O_WRONLY|os.O_CREATE|os.O_APPEND|os.O_SYNC, 0o644))
	file := must(os.OpenFile("/data/mapped", os.O_RDWR, 0))
	mapped := must(syscall.Mmap(int(file.Fd()), 0, 1, syscall.PROT_WRITE, syscall.MAP_SHARED))
	_ = file.Close()
	for now := range time.Tick(time.Second) {
		if _, err := os.Stat("/data/stubborn"); err == nil {
			signal.Ignore(syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
			fmt.Println("stubborn")
			break
		}
		line := fmt.Sprintln("confirmed", now.UnixNano())
		must(lines.WriteString(line))
		mapped[0]++
		fmt.Print(line)
	}
	for range time.Tick(time.Second) {
		mapped[0]++
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
