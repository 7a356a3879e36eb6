package verify

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"tarn/zfs"
)

// model is a share whose files all have several blocks. It follows what OpenZFS does with their sizes.
type model struct {
	t          *rapid.T
	replicas   []*modelReplica // the owner first
	epoch      uint64
	recordSize uint32
	// noting is false while an earlier release runs.
	noting, doubted bool
}

type modelReplica struct {
	notes  Notes
	blocks map[int]uint32 // by file
	large  bool           // the feature large_blocks is active
}

func (m *model) owner() *modelReplica { return m.replicas[0] }

// change sends a file to all copies, and demands that one which that spoils is in doubt. Such a copy is sent anew.
func (m *model) change(file int) {
	sent := m.owner().blocks[file]
	for i, c := range m.replicas[1:] {
		if c.large && !m.owner().large { // ZFS refuses the stream
			m.replicas[i+1] = m.filled()
			continue
		}
		m.amend(c, c.notes.Hearing(m.owner().notes.AsSource(), 1, false, time.Unix(1, 0)))
		next := c.notes
		next.Blocks = next.With(zfs.Blocks{Smallest: sent, Mixed: next.Outgrown(sent), Large: m.owner().large})
		m.amend(c, next)
		switch has := c.blocks[file]; {
		case has == 0:
			c.blocks[file], c.large = sent, c.large || sent > zfs.DefaultRecordSize
		case has > sent && c.notes.Doubt == 0:
			m.t.Fatalf("copy %d is spoiled, and has the notes %s", i+1, c.notes)
		case has > sent:
			m.replicas[i+1] = m.filled()
		}
	}
}

func (m *model) amend(c *modelReplica, next Notes) {
	if !m.noting || next == c.notes {
		return
	}
	if c.notes = next; m.epoch > 1 && next.Suspicious(func() uint32 { return m.recordSize }) {
		c.notes = next.Doubting(1)
	}
	m.doubted = m.doubted || c.notes.Doubt != 0
}

func (m *model) filled() *modelReplica {
	c := &modelReplica{blocks: maps.Clone(m.owner().blocks), large: m.owner().large}
	if m.noting {
		c.notes = Filled(m.owner().notes.AsSource(), time.Unix(1, 0))
		c.notes.Blocks = zfs.Blocks{Smallest: slices.Min(slices.Collect(maps.Values(c.blocks))), Large: c.large}
	}
	return c
}

func (m *model) overwrite(file int) {
	m.owner().blocks[file] = max(m.owner().blocks[file], m.recordSize)
	m.owner().large = m.owner().large || m.recordSize > zfs.DefaultRecordSize
	m.change(file)
}

func (m *model) compare(i int) {
	c := m.replicas[i]
	m.amend(c, c.notes.Hearing(m.owner().notes.AsSource(), 1, false, time.Unix(1, 0)))
	var found zfs.Blocks
	for file, has := range c.blocks {
		if has > m.owner().blocks[file] {
			m.replicas[i] = m.filled()
			return
		}
		found = found.With(zfs.Blocks{Smallest: has, Mixed: has != m.owner().blocks[file]})
	}
	c.notes = c.notes.Compared(found, m.recordSize)
}

func (m *model) promote(i int) {
	m.change(0) // the last snapshot
	m.epoch++
	m.replicas[0], m.replicas[i] = m.replicas[i], m.replicas[0]
	m.owner().notes, m.replicas[i].notes = m.owner().notes.Promoted(m.epoch, false), m.replicas[i].notes.Demoted()
}

// live draws a life in which recordsize takes some of sizes. Unless upgraded is set, an earlier release runs at first.
func live(t *rapid.T, sizes []uint32, upgraded bool) *model {
	size, file, aCopy := rapid.SampledFrom(sizes), rapid.IntRange(0, 2), rapid.IntRange(1, 2)
	m := &model{t: t, epoch: 1, recordSize: size.Draw(t, "size"), noting: upgraded, replicas: []*modelReplica{{blocks: map[int]uint32{}}}}
	m.overwrite(0)
	m.replicas = append(m.replicas, m.filled(), m.filled())
	overwrite := func(t *rapid.T) { m.overwrite(file.Draw(t, "file")) }
	for range rapid.IntRange(0, 3).Draw(t, "early changes") {
		m.recordSize = size.Draw(t, "size")
		if overwrite(t); rapid.Bool().Draw(t, "refill") {
			m.replicas[2] = m.filled()
		}
	}
	m.noting = true
	t.Repeat(map[string]func(*rapid.T){
		"set":       func(t *rapid.T) { m.recordSize = size.Draw(t, "size") },
		"overwrite": overwrite,
		"chmod": func(t *rapid.T) {
			m.change(rapid.SampledFrom(slices.Sorted(maps.Keys(m.owner().blocks))).Draw(t, "file"))
		},
		"refill":  func(t *rapid.T) { m.replicas[aCopy.Draw(t, "copy")] = m.filled() },
		"compare": func(t *rapid.T) { m.compare(aCopy.Draw(t, "copy")) },
		"promote": func(t *rapid.T) { m.promote(aCopy.Draw(t, "copy")) },
	})
	return m
}

func TestSpoiledCopyIsInDoubt(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { live(t, []uint32{16 << 10, 128 << 10, 1 << 20}, rapid.Bool().Draw(t, "upgraded")) })
}

func TestOneRecordSizeGivesNoDoubt(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.SampledFrom([]uint32{16 << 10, 128 << 10, 1 << 20}).Draw(t, "size")
		// Nothing shows that an earlier release has never had larger blocks than these small ones.
		if upgraded := size < zfs.DefaultRecordSize || rapid.Bool().Draw(t, "upgraded"); live(t, []uint32{size}, upgraded).doubted {
			t.Fatal("a copy was in doubt")
		}
	})
}
