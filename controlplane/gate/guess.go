package gate

import (
	"errors"
	"math"
	"net"
	"time"
)

// guessLimit returns the rate limit for wrong secrets from one IP address.
func guessLimit() RateLimit { return RateLimit{PerSecond: 10, Burst: 100} }

// errGuesses is the error for an address that has exceeded guessLimit.
var errGuesses = errors.New("too many wrong logins from this address: wait")

// Guess counts one login attempt from the address remote. Above the limit it returns an error and the
// number of seconds to wait. Otherwise the caller calls right if the secret turns out to be correct,
// so that the attempt does not count.
func (g *Gate) Guess(remote string) (right func(), wait int, err error) {
	return g.guesses.guess(remote)
}

func (l *limits) guess(remote string) (right func(), wait int, err error) {
	if host, _, err := net.SplitHostPort(remote); err == nil {
		remote = host
	}
	now := time.Now()
	taken := l.bucketOf(remote, now).ReserveN(now, 1)
	if pause := taken.DelayFrom(now); pause > 0 {
		taken.CancelAt(now)
		return nil, int(math.Ceil(pause.Seconds())), errGuesses
	}
	return func() { taken.CancelAt(now) }, 0, nil
}
