package gluster

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"

	"tarn/agent/mirror"
	tarnv1 "tarn/proto/tarn/v1"
)

// A brick that is recorded as outdated without cause stops the share if another host dies before the record has ended.
func TestBrickThatStartsLastIsNotCalledOutdated(t *testing.T) {
	ids := [slots]string{"a", "b", "z"}
	want := &tarnv1.Assignment{Mirror: &tarnv1.Mirror{Quorum: 2}}
	for _, id := range ids {
		want.Mirror.Slots = append(want.Mirror.Slots, &tarnv1.MirrorSlot{ReplicaId: id, State: complete})
	}
	for range 200 { // the order in which goroutines wake up varies
		synctest.Test(t, func(t *testing.T) {
			asks := func(_ context.Context, _, to string, _ mirror.Purpose) (net.Conn, error) {
				t.Errorf("%s was asked to go on without z", to)
				return nil, errors.New("cut")
			}
			r := &replica{config: &Config{Dial: asks}, id: "a", want: want, changed: make(chan struct{}), clients: map[part]*client{}}
			r.answering = [slots]string{"a", "b"}
			go r.watchPair(t.Context(), 2)
			synctest.Wait()
			r.update(func() {
				r.answering = ids
				r.clients[partOwn] = &client{starting: [slots]bool{true, true, true}}
			})
			synctest.Wait()
		})
	}
}
