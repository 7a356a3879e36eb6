package replicate

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"tarn/agent/keys"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
)

const made, always = tarnv1.KeyCopying_KEY_COPYING_MADE, tarnv1.KeyCopying_KEY_COPYING_ALWAYS

func TestCopyGetsTheKeyAndCanGiveItOn(t *testing.T) {
	c, a, b := safe(t)
	a.write(marker)
	owner, follower := a.active(1), b.secondary(1, a)
	owner.KeyCopying, owner.Peers[0].GetsKey, follower.KeyCopying = made, true, made
	a.assign(owner)
	b.assign(follower)
	c.until("readable", func() bool { _, exported := b.exported(); return exported && b.report().GetKeyState() == keyThere })
	c.until("equal", inSync(a, b))
	own, err := a.keys.Give(c.share, true)
	got, notGiven := b.keys.Give(c.share, true)
	if err != nil || notGiven != nil || !bytes.Equal(own, got) {
		t.Errorf("the keys differ: %v, %v", err, notGiven)
	}
}

func TestOwnerGivesTheKeyOnlyWhereItBelongs(t *testing.T) {
	for name, story := range map[string]struct {
		copying          tarnv1.KeyCopying
		offsite, persons bool
		want             error
	}{
		"made by tarn":            {copying: made},
		"an existing type":        {want: stream.ErrDenied},
		"off-site":                {copying: always, offsite: true, want: stream.ErrDenied},
		"a person's":              {copying: made, persons: true, want: stream.ErrNothing},
		"not recorded, on demand": {copying: always, persons: true},
	} {
		t.Run(name, func(t *testing.T) {
			c, a, b := safe(t)
			c.until("follows", same(a, b))
			owner := a.active(1)
			owner.KeyCopying, owner.Peers[0].GetsKey = story.copying, story.copying != 0 && !story.offsite
			if a.assign(owner); story.persons {
				c.must(os.WriteFile(a.keys.Path(c.share), bytes.Repeat([]byte{7}, keys.Size), 0o600))
			}
			req := stream.Request{Source: b.want.GetSource(), Share: c.share, Replica: b.replica, Epoch: 1}
			key, err := b.worker.cfg.Source.Key(t.Context(), req)
			if !errors.Is(err, story.want) || (len(key) == keys.Size) != (story.want == nil) {
				t.Errorf("got %d bytes and %v, want %v", len(key), err, story.want)
			}
		})
	}
}
