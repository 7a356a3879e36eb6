package replicate

import (
	"maps"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/zfs"
)

// readBoundaries finds the places in the history that the marks of the dataset name. former are the facts before these.
func (f *facts) readBoundaries(former facts) {
	if f.anchors = former.anchors; f.anchors == nil {
		f.anchors = map[string]uint64{}
	}
	b := f.boundaries()
	f.received = retention.ParsePeriods(f.ds.Local(naming.MarkReceived), b)
	f.earlier, f.taken = b.Latest(f.ds.Local(naming.MarkEarlier)), b.Latest(f.ds.Local(naming.MarkTaken))
}

func (f *facts) boundaries() inventory.Boundaries {
	return inventory.Boundaries{Versions: f.versions, Seen: f.anchors}
}

// renewBoundaries adds the marks that name a snapshot which is gone, or have a createtxg. Those of a clone stay, since its
// promotion brings earlier snapshots back.
func (f *facts) renewBoundaries(marks map[string]string) {
	if f.ds.Origin != "" || f.versions.Newest().GUID == 0 {
		return
	}
	b := f.boundaries()
	for mark, text := range map[string]string{
		naming.MarkReceived: f.received.Text(b), naming.MarkEarlier: b.Name(f.earlier), naming.MarkTaken: b.Name(f.taken),
	} {
		if has := f.ds.Local(mark); has != "" && has != text {
			marks[mark] = text
		}
	}
}

// noteMark records a mark that was just set. Others may share the dataset's map.
func (f *facts) noteMark(name, text string) {
	user := map[string]zfs.Property{}
	maps.Copy(user, f.ds.User)
	user[name] = zfs.Property{Value: text, Source: zfs.SourceLocal}
	f.ds.User = user
}

// guard returns what protects the snapshots of the replica's dataset.
func (s *state) guard() retention.Guard {
	return retention.Guard{Assignment: s.a, Received: s.f.received, Taken: s.f.taken, Now: time.Now()}
}
