package rootcmd

import (
	"maps"
	"testing"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

func TestReclaimReplacesTheNumbersOfTheFormerPool(t *testing.T) {
	versions := zfs.History{{Kind: zfs.KindSnapshot, GUID: 77, CreateTXG: 900, Creation: time.Unix(100, 0)}}
	marksOf := func(taken, earlier, received string) map[string]string {
		return map[string]string{naming.MarkTaken: taken, naming.MarkEarlier: earlier, naming.MarkReceived: received}
	}
	for _, c := range []struct{ marks, want map[string]string }{
		{marksOf("40", "5000", "12-90,140-"), marksOf("77@100", "77@100", "77@100-")},
		{marksOf("5@50", "0", "0-90"), marksOf("5@50", "0", "none")},
		{marksOf("0", "5@50", "0-"), marksOf("0", "5@50", "0-")},
	} {
		if replaceTXGs(c.marks, versions); !maps.Equal(c.marks, c.want) {
			t.Errorf("the marks are %v, want %v", c.marks, c.want)
		}
	}
}
