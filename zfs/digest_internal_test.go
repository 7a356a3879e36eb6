package zfs

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"
)

const madeGUID = 7

// madeStream builds a stream as zfs send writes it, without checksums.
type madeStream struct{ io.Writer }

// put writes a record. fields are pairs of an offset and a number of 64 bits, which may span two fields of 32.
func (m madeStream) put(kind uint64, payload []byte, fields ...uint64) {
	var head [StreamHeadSize]byte
	binary.LittleEndian.PutUint64(head[:], kind)
	for pair := range slices.Chunk(fields, 2) {
		binary.LittleEndian.PutUint64(head[pair[0]:], pair[1])
	}
	_, _ = m.Write(head[:])
	_, _ = m.Write(payload)
}

func (m madeStream) begin(from GUID) {
	m.put(0, nil, 8, streamMagic, 16, streamSub, 32, streamFilesystem, 40, madeGUID, 48, uint64(from))
}

func (m madeStream) file(object, block, blocks uint64, bonus []byte) {
	m.put(recordObject, append(slices.Clone(bonus), "garbage"[:-len(bonus)&7]...), 8, object, 16, objectFile, 24, block|uint64(len(bonus))<<32)
	m.put(recordFree, nil, 8, object, 16, blocks*block, 24, 1<<64-1)
}

func (m madeStream) write(object, offset uint64, data []byte) {
	m.put(recordWrite, data, 8, object, 24, offset, 32, uint64(len(data)))
}

// oneFile returns a full stream with one file in blocks of a size. holes leaves out the blocks of zeros.
func oneFile(bonus, content []byte, block int, holes bool) []byte {
	var b bytes.Buffer
	m := madeStream{&b}
	m.begin(0)
	m.file(9, uint64(block), uint64(len(content)/block), bonus)
	for at := 0; at < len(content); at += block {
		if data := content[at : at+block]; !holes || bytes.Count(data, []byte{0}) < block {
			m.write(9, uint64(at), data)
		}
	}
	m.put(recordEnd, nil)
	return b.Bytes()
}

func digestsOf(stream io.Reader, raw bool) (all []Digest, err error) {
	req := DigestRequest{Snapshot: Version{GUID: madeGUID}, Raw: raw, Read: func(int) error { return nil }}
	err = digestStream(stream, req, func(d Digest) bool { all = append(all, d); return true })
	return all, err
}

func TestSumFollowsContentOnly(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		bonus, content := rapid.SliceOfN(rapid.Byte(), 1, 200).Draw(t, "bonus"), make([]byte, 512<<10)
		for _, at := range rapid.SliceOfN(rapid.IntRange(0, len(content)-1), 0, 20).Draw(t, "written") {
			content[at] = 1
		}
		sum := func() uint64 {
			block := rapid.SampledFrom([]int{512, 16 << 10, 128 << 10, 512 << 10}).Draw(t, "block")
			all, err := digestsOf(iotest.HalfReader(bytes.NewReader(oneFile(bonus, content, block, rapid.Bool().Draw(t, "holes")))), false)
			if err != nil || len(all) != 1 {
				t.Fatalf("%v, %v", all, err)
			}
			return all[0].Sum
		}
		first := sum()
		if sum() != first {
			t.Fatal("the sum depends on blocks or holes")
		}
		changed := rapid.SampledFrom([][]byte{bonus, content}).Draw(t, "part")
		changed[rapid.IntRange(0, len(changed)-1).Draw(t, "at")] ^= rapid.ByteMin(1).Draw(t, "bits")
		if sum() == first {
			t.Fatal("a changed byte is not seen")
		}
	})
}

func TestMovedDataAreADifference(t *testing.T) {
	a, b := make([]byte, 4096), make([]byte, 4096)
	a[0], b[512] = 1, 1
	first, _ := digestsOf(bytes.NewReader(oneFile(nil, a, 512, true)), false)
	second, _ := digestsOf(bytes.NewReader(oneFile(nil, b, 512, true)), false)
	if first[0].Like(second[0]) != Different {
		t.Errorf("%v is like %v", first, second)
	}
}

func TestStrangeStreamCannotBeCompared(t *testing.T) {
	block := make([]byte, 512)
	for name, strange := range map[string]func(madeStream){
		"unknown record":    func(m madeStream) { m.put(11, nil, 8, 9) },
		"redacted block":    func(m madeStream) { m.put(10, nil, 8, 9) },
		"deduplicated":      func(m madeStream) { m.put(6, nil, 8, 9) },
		"embedded block":    func(m madeStream) { m.put(recordEmbedded, nil, 8, 9) },
		"compressed block":  func(m madeStream) { m.put(recordWrite, block, 8, 9, 24, 1024, 48, 15<<16, 96, 512) },
		"object twice":      func(m madeStream) { m.file(9, 512, 1, nil) },
		"block twice":       func(m madeStream) { m.write(9, 0, block) },
		"another's block":   func(m madeStream) { m.write(10, 512, block) },
		"half a sector":     func(m madeStream) { m.write(9, 512, block[:256]) },
		"an endless record": func(m madeStream) { m.put(recordWrite, nil, 8, 9, 24, 512, 32, 1<<40) },
	} {
		var b bytes.Buffer
		m := madeStream{&b}
		m.begin(0)
		m.file(9, 512, 1, nil)
		m.write(9, 0, block)
		strange(m)
		m.put(recordEnd, nil)
		if _, err := digestsOf(&b, false); !errors.Is(err, ErrUnsupported) {
			t.Errorf("%s: %v", name, err)
		}
	}
	whole := oneFile([]byte("owner"), make([]byte, 1024), 512, false)
	for n := range whole {
		if _, err := digestsOf(bytes.NewReader(whole[:n]), false); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("%d of %d bytes: %v", n, len(whole), err)
		}
	}
	if _, err := digestsOf(bytes.NewReader(whole), true); !errors.Is(err, ErrUnsupported) {
		t.Errorf("a plain stream for a raw one: %v", err)
	}
}

func FuzzDigestStream(f *testing.F) {
	f.Add(oneFile([]byte("owner"), bytes.Repeat([]byte("data"), 256), 512, false), 100)
	f.Fuzz(func(t *testing.T, stream []byte, cut int) {
		header, _ := ParseStreamHeader(stream)
		all, err := digestsOf(bytes.NewReader(stream), header.Flags.Raw)
		if err == nil && !slices.IsSortedFunc(all, func(a, b Digest) int { return int(a.Object>>1) - int(b.Object>>1) }) {
			t.Errorf("out of order: %v", all)
		}
		if len(stream) >= StreamHeadSize {
			cut = min(max(cut, 0), len(stream))
			if whole, parts := watched(Blocks{}, stream), watched(Blocks{}, stream[:cut], stream[cut:]); whole != parts {
				t.Errorf("in one piece %+v, in two %+v", whole, parts)
			}
		}
	})
}

func TestDigestsNeedLittleMemory(t *testing.T) {
	r, w := io.Pipe()
	go func() {
		m, block := madeStream{w}, bytes.Repeat([]byte{1}, 128<<10)
		m.begin(0)
		m.file(1, 128<<10, 100<<30/(128<<10), nil)
		for at := uint64(0); at < 100<<30; at += 1 << 30 {
			m.write(1, at, block)
		}
		var b bytes.Buffer
		for object := range uint64(1_000_000) {
			if (madeStream{&b}).put(recordObject, nil, 8, object+2); b.Len() > 1<<20 {
				_, _ = b.WriteTo(w)
			}
		}
		_, _ = b.WriteTo(w)
		m.put(recordEnd, nil)
	}()
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before, n := live(), 0
	err := digestStream(r, DigestRequest{Snapshot: Version{GUID: madeGUID}, Read: func(int) error { return nil }}, func(Digest) bool {
		if n++; n%1_000_000 == 1 && live()-before > 8<<20 {
			t.Errorf("%d bytes are in use after %d objects", live()-before, n)
		}
		return true
	})
	if err != nil || n != 1_000_001 {
		t.Errorf("%d objects, %v", n, err)
	}
}

// watched returns what a receiver knows after a stream that arrives in pieces.
func watched(known Blocks, pieces ...[]byte) Blocks {
	stream := bytes.Join(pieces, nil)
	header, _ := ParseStreamHeader(stream)
	w := newBlockWatch(ReceiveRequest{Blocks: known, Learned: func(b Blocks) error { known = b; return nil }}, header, stream)
	for _, p := range pieces {
		_ = w.see(p)
	}
	return known
}

func TestReceiverLearnsBlockSizes(t *testing.T) {
	const small, large = 128 << 10, 1 << 20
	for name, c := range map[string]struct {
		known         Blocks
		from          GUID
		block, blocks uint64
		want          Blocks
	}{
		"one block may still grow":    {Blocks{}, 0, 512, 1, Blocks{}},
		"several blocks":              {Blocks{}, 0, small, 2, Blocks{Smallest: small}},
		"the same size again":         {Blocks{Smallest: small}, 1, small, 9, Blocks{Smallest: small}},
		"a lowered recordsize":        {Blocks{Smallest: large}, 1, small, 9, Blocks{Smallest: small}},
		"a raised recordsize":         {Blocks{Smallest: small}, 1, large, 1, Blocks{Smallest: small, Mixed: true}},
		"both sizes in a full stream": {Blocks{Smallest: small}, 0, large, 2, Blocks{Smallest: small}},
		"large from the start":        {Blocks{}, 1, large, 2, Blocks{Smallest: large}},
	} {
		var b bytes.Buffer
		m := madeStream{&b}
		m.begin(c.from)
		m.write(8, 0, make([]byte, 1024))
		m.file(9, c.block, c.blocks, []byte("owner"))
		m.put(recordEnd, nil)
		if got := watched(c.known, slices.Collect(slices.Chunk(b.Bytes(), 100))...); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestInletWatchesWhatItSplices(t *testing.T) {
	var b bytes.Buffer
	m := madeStream{&b}
	m.begin(0)
	for object, block := range []uint64{1 << 20, 128 << 10, 4 << 10, 1 << 20} {
		m.file(uint64(object+1), block, 3, []byte("owner"))
		for i := range uint64(3) {
			m.write(uint64(object+1), i*block, bytes.Repeat([]byte{0xff}, int(block)))
		}
	}
	m.put(recordEnd, nil)
	stream := b.Bytes()
	src, feed, _ := os.Pipe()
	defer src.Close()
	go func() { _, _ = feed.Write(stream[StreamHeadSize:]); _ = feed.Close() }()
	in, out, err := newInlet()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	var known Blocks
	in.watch = newBlockWatch(ReceiveRequest{Learned: func(b Blocks) error { known = b; return nil }}, StreamHeader{}, stream)
	pumped := make(chan error)
	go func() { pumped <- errors.Join(pump(in, stream[:StreamHeadSize], &sendStream{pipe: src}), in.Close()) }()
	got, _ := io.ReadAll(out)
	if err := <-pumped; err != nil || !bytes.Equal(got, stream) || in.given.Load() != int64(len(stream)) || known != (Blocks{Smallest: 4 << 10}) {
		t.Errorf("%d of %d bytes arrived, %d were counted, learned %+v, %v", len(got), len(stream), in.given.Load(), known, err)
	}
}

func TestUncompressedCacheSendsNoStoredBlocks(t *testing.T) {
	h := &Host{parameters: t.TempDir()}
	for i, value := range []string{"1\n", "0\n", "1\n"} {
		if err := os.WriteFile(filepath.Join(h.parameters, compressedARC), []byte(value), 0o600); err != nil {
			t.Fatal(err)
		}
		if h.cacheMayBeUncompressed() != (i > 0) {
			t.Errorf("wrong after value %d", i)
		}
	}
	req, err := withoutStoredBlocks(SendRequest{Flags: StreamFlags{Compressed: true, LargeBlocks: true}})
	if err != nil || req.Flags != (StreamFlags{LargeBlocks: true}) {
		t.Errorf("a compressed stream: %v, %v", req.Flags, err)
	}
	if _, err := h.Send(t.Context(), SendRequest{Flags: StreamFlags{Raw: true}}); !errors.Is(err, ErrStreamRefused) || !strings.Contains(err.Error(), compressedARC) {
		t.Errorf("a raw stream: %v", err)
	}
}
