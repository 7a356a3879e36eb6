package stream

import (
	"context"
	"strings"
	"testing"

	"tarn/zfs"
)

// sized estimates a stream by the name of its snapshot.
type sized struct{ Engine }

func (sized) Estimate(_ context.Context, req zfs.SendRequest) (int64, error) {
	if strings.HasSuffix(req.To, "large") {
		return 1000, nil
	}
	return 10, nil
}

func TestStatesThatDoNotFitAreSkipped(t *testing.T) {
	for _, c := range []struct {
		ahead, want string
		skipped     int
	}{
		{"tarn.1.large tarn.2.large tarn.3 tarn.4 tarn.5", "tarn.3", 2},
		{"tarn.1.large tarn.2", "tarn.2", 1},
		{"tarn.1.large tarn.2.large", "tarn.1.large", 0},
		{"tarn-user-large tarn.2", "tarn-user-large", 0},
		{"tarn.1.large tarn-user-large tarn.3", "tarn.1.large", 0},
		{"tarn.1.large tarn-user-a tarn.3", "tarn-user-a", 1},
	} {
		r := newRig(t, 0, nil)
		r.server.cfg.Engine = sized{r.fs}
		req, past := r.request(), map[zfs.GUID]bool{}
		req.Have, req.Unfit.Room = []zfs.GUID{r.snapshot(t, "tarn.0", "base")}, 100
		for i, name := range strings.Fields(c.ahead) {
			guid := r.snapshot(t, name, name)
			if past[guid] = true; i == 0 {
				req.Unfit.GUID = guid
			}
		}
		r.grant.Past = func(string, []zfs.GUID, zfs.History) map[zfs.GUID]bool { return past }
		p, err := r.client.Pull(t.Context(), req)
		fatal(t, err)
		p.Close()
		if got := p.Step; got.ToName != c.want || (got.Skipped == nil) != (c.skipped == 0) || got.Skipped != nil && got.Skipped.Count != c.skipped {
			t.Errorf("%s: %s is sent, after %v", c.ahead, got.ToName, got.Skipped)
		}
	}
}
