package cli

import (
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
)

const (
	// planPatience is how long the hosts may take for the plan of tarn replicate.
	planPatience = 5 * time.Minute
	// waitEvery is the interval between the lines of showWait.
	waitEvery = 10 * time.Second
)

// maxWaitFlags limit the wait for an inquiry, which hosts answer in their next report.
type maxWaitFlags struct {
	MaxWait time.Duration `help:"How long to wait for the hosts' answers, 1s to 5m." default:"20s" placeholder:"DURATION"`
}

func (f maxWaitFlags) wait() *durationpb.Duration { return durationpb.New(f.MaxWait) }

// showWait prints a line at intervals until done is called, so that a slow call does not look hung.
func (a *app) showWait(doing string) (done func()) {
	stop := make(chan struct{})
	var showing sync.WaitGroup
	showing.Go(func() {
		for begun, ticker := time.Now(), time.Tick(waitEvery); ; {
			select {
			case <-stop:
				return
			case <-ticker:
				fmt.Fprintf(a.stderr, "%s (%s)\n", doing, time.Since(begun).Round(time.Second))
			}
		}
	})
	return func() {
		close(stop)
		showing.Wait()
	}
}
