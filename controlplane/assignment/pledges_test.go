package assignment

import (
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func TestOnlyACopyThatCouldTakeOverPledges(t *testing.T) {
	for name, c := range map[string]struct {
		pledging *tarnv1.Pledging
		offsite  *tarnv1.Offsite
		want     bool
	}{
		"an ordinary one":         {&tarnv1.Pledging{}, nil, true},
		"an off-site one":         {&tarnv1.Pledging{}, &tarnv1.Offsite{}, false},
		"a local one":             {&tarnv1.Pledging{}, &tarnv1.Offsite{Local: true}, false},
		"a share without pledges": {nil, nil, false},
	} {
		view := raftfsm.New(raftfsm.Config{}).View()
		f := &facts{view: view, host: view.Host, share: &tarnv1.Share{Fencing: &tarnv1.Fencing{Pledging: c.pledging}}}
		if order := f.pledgeOrder(&tarnv1.Replica{Offsite: c.offsite}); (order != nil) != c.want {
			t.Errorf("%s: %v", name, order)
		}
	}
}
