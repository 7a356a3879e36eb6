package gate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tarn/controlplane/keystone"
)

// cloud is a Keystone that knows one token.
type cloud struct {
	mu    sync.Mutex
	asked int
	fails error
	ends  time.Time
}

func (c *cloud) Person(_ context.Context, token string) (keystone.Person, error) {
	time.Sleep(time.Second)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked++
	switch {
	case c.fails != nil:
		return keystone.Person{}, c.fails
	case token != "good":
		return keystone.Person{}, keystone.ErrToken
	}
	return keystone.Person{Name: "kim", Ends: c.ends}, nil
}

// TestKeystoneIsAskedOnce: its answers hold for a while, for all who ask, and no longer than the
// token. That there is none does not hold.
func TestKeystoneIsAskedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cloud{ends: time.Now().Add(100 * time.Second)}
		cache := newTokenCache(c, time.Minute, newLimits(guessLimit()), slog.New(slog.DiscardHandler))
		expect := func(token string, want error, asked int) {
			t.Helper()
			var all sync.WaitGroup
			for range 20 {
				all.Go(func() {
					if p, err := cache.person(t.Context(), token, "10.0.0.1:1"); !errors.Is(err, want) || (err == nil) != (p.Name == "kim") {
						t.Errorf("%s: %+v, %v, want %v", token, p, err, want)
					}
				})
			}
			all.Wait()
			if c.asked != asked {
				t.Errorf("%s: asked %d times, want %d", token, c.asked, asked)
			}
		}
		expect("good", nil, 1)
		expect("bad", keystone.ErrToken, 2)
		expect("good", nil, 2)
		time.Sleep(time.Minute)
		c.fails = errors.New("no route")
		expect("good", errUnverified, 3)
		c.fails = nil
		expect("good", nil, 4)
		time.Sleep(50 * time.Second)
		expect("good", keystone.ErrToken, 4)
	})
}

// TestWrongTokensAreBounded: who shows many of them is not asked about for some time, and uses up
// no memory. Good tokens do not count.
func TestWrongTokensAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cloud{ends: time.Now().Add(time.Hour)}
		cache := newTokenCache(c, time.Nanosecond, newLimits(guessLimit()), slog.New(slog.DiscardHandler))
		for range 300 {
			if _, err := cache.person(t.Context(), "good", "10.0.0.1:1"); err != nil {
				t.Fatal(err)
			}
		}
		var all sync.WaitGroup
		for i := range 300 {
			all.Go(func() { _, _ = cache.person(t.Context(), fmt.Sprint("bad", i), "10.0.0.1:1") })
		}
		all.Wait()
		if c.asked != 400 {
			t.Errorf("asked %d times", c.asked)
		}
		if _, err := cache.person(t.Context(), "good", "10.0.0.2:1"); err != nil {
			t.Errorf("somebody else: %v", err)
		}
		cache.keep = time.Hour
		for i := range maxCachedTokens + 10 {
			cache.remember(sha256.Sum256(fmt.Append(nil, i)), cachedAnswer{until: time.Now().Add(time.Hour)})
		}
		if len(cache.kept) != maxCachedTokens {
			t.Errorf("%d answers are kept", len(cache.kept))
		}
	})
}
