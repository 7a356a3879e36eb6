package agent

import (
	"context"
	"time"
)

// slots is a semaphore that limits how many replicas of a host do one kind of work at once.
type slots chan struct{}

const (
	// Creating hundreds of endpoints at once would delay the renewal of the existing ones.
	endpointsAtOnce = 8
	// The members of a tree share one endpoint, and the writes of its files.
	membersAtOnce = 64
	// Hundreds of deletions would keep the storage from serving the other shares.
	deletionsAtOnce = 3
	// slotTime is how long a slot is held at most, so that a hung file system does not block others.
	slotTime = 5 * time.Second
)

// take waits for a slot or the end of ctx, and returns the function that frees the slot.
func (t slots) take(ctx context.Context) (end func()) {
	select {
	case t <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}
	held, end := context.WithTimeout(ctx, slotTime)
	context.AfterFunc(held, func() { <-t })
	return end
}
