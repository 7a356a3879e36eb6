package dev

import (
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// TestOnThreadAvoidsTheMainThread occupies so many threads at once that the main thread is offered, too.
func TestOnThreadAvoidsTheMainThread(t *testing.T) {
	const calls = 200
	threads, release := make(chan int), make(chan error)
	var all sync.WaitGroup
	defer all.Wait()
	defer close(release)
	for range calls {
		all.Go(func() {
			_ = onThread(func() error {
				threads <- unix.Gettid()
				return <-release
			})
		})
	}
	for range calls {
		if <-threads == os.Getpid() {
			t.Error("a call has run on the main thread")
		}
	}
}
