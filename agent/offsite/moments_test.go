package offsite

import (
	"fmt"
	"testing"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// memberCopy has a state at each of some seconds, which are also their GUIDs. Epoch 2 begins at 40. A moment of 0 is none.
func memberCopy(share string, moment int, states ...int64) Copy {
	c := Copy{ShareID: share, Label: &tarnv1.CopyLabel{GroupId: "g"}, User: zfs.Properties{}}
	c.User[naming.MarkEpoch] = zfs.Property{Value: "2", Source: zfs.SourceLocal}
	if moment != 0 {
		c.User[naming.MarkMoment] = zfs.Property{Value: fmt.Sprint(moment), Source: zfs.SourceLocal}
	}
	for _, at := range states {
		name := naming.Replication(share, uint64(min(2, 1+at/40)), uint64(at), time.Unix(at, 0))
		c.States = append(c.States, zfs.Version{Kind: zfs.KindSnapshot, Name: name, GUID: zfs.GUID(at), Creation: time.Unix(at, 0)})
	}
	return c
}

// forkedAfter turns c into a copy that was put aside at second 100.
func forkedAfter(common int, c Copy) Copy {
	c.Name, c.Divergent = "tank/tarn/"+inventory.DivergentDir+"/"+c.ShareID, true
	for name, value := range map[string]string{
		naming.MarkRole: inventory.RoleDivergent, naming.MarkReplica: "r", naming.MarkReason: "forked",
		naming.MarkBase: fmt.Sprint(common), naming.MarkSince: time.Unix(100, 0).UTC().Format(time.RFC3339),
	} {
		c.User[name] = zfs.Property{Value: value, Source: zfs.SourceLocal}
	}
	return c
}

// The copy has the moments 10 and 30 when home reverts to 20.
func TestMomentAfterARevertAtHome(t *testing.T) {
	a, b := forkedAfter(10, memberCopy("a", 30, 30)), forkedAfter(10, memberCopy("b", 10, 30))
	for name, test := range map[string]struct {
		copies []Copy
		want   int64
	}{
		"no member has followed":       {[]Copy{memberCopy("a", 30, 10, 30), memberCopy("b", 10, 10, 30)}, 30},
		"one has followed":             {[]Copy{memberCopy("a", 30, 10, 30), memberCopy("b", 0, 10, 20, 40), b}, 10},
		"all marks are aside":          {[]Copy{memberCopy("a", 0, 10), memberCopy("b", 0, 10, 20, 40), a, b}, 10},
		"the old mark is set again":    {[]Copy{memberCopy("a", 30, 10), memberCopy("b", 0, 10, 20, 40), a, b}, 10},
		"an idle one has followed":     {[]Copy{memberCopy("a", 30, 10, 30), memberCopy("b", 0, 5), forkedAfter(5, memberCopy("b", 0, 30))}, 10},
		"only later states are aside":  {[]Copy{memberCopy("a", 0, 10, 30), memberCopy("b", 0, 30, 40), forkedAfter(30, memberCopy("b", 30, 35))}, 30},
		"there is a new moment":        {[]Copy{memberCopy("a", 40, 10, 40), memberCopy("b", 0, 10, 40, 50), a, b}, 40},
		"a new one has an idle member": {[]Copy{memberCopy("a", 40, 10, 40), memberCopy("b", 0, 10, 20), a, b}, 40},
		"one is rolled back by hand":   {[]Copy{memberCopy("a", 90, 40, 90), memberCopy("b", 0, 40), forkedAfter(40, memberCopy("b", 0, 50))}, 90},
	} {
		for _, c := range withMoments(test.copies) {
			if c.Divergent != c.Moment.IsZero() || !c.Divergent && c.Moment.Unix() != test.want {
				t.Errorf("%s: the moment of %s is %d, want %d", name, c.ShareID, c.Moment.Unix(), test.want)
			}
		}
	}
}
