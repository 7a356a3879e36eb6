package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"tarn/test/chaos/nfs"
)

// All clients overwrite blocks of the same files. Each block has one writer, which numbers its versions.
// Only the first block of a file is written by all, so it just has to be equal on all bricks.
const (
	sharedFiles     = 2
	blockSize       = 1024
	blocksPerClient = 4
	clientPace      = 400 * time.Millisecond // the mean pause between two calls
)

type block struct {
	file  string
	index int
}

func sharedFile(n int) string { return fmt.Sprint("shared", n%sharedFiles) }

func blockData(version int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%07d\n", version), blockSize/8)
}

func fileData(name string) []byte { return bytes.Repeat([]byte(name+"\n"), 100) }

// ledger has the writes that were acknowledged.
type ledger struct {
	files  []string
	blocks map[block]int // the newest version
	// refused are new files whose write has failed. GlusterFS 10.3 does not always heal them.
	refused []string
}

// checkShared returns an error if the content of a shared file lacks a write.
func (l ledger) checkShared(name string, content []byte) error {
	for b, want := range l.blocks {
		got, version := content[min(len(content), b.index*blockSize):min(len(content), (b.index+1)*blockSize)], 0
		_, _ = fmt.Sscanf(string(got), "%7d", &version) // 0 is older than every write
		if b.file == name && (version < want || !bytes.Equal(got, blockData(version))) {
			return fmt.Errorf("block %d of %s has %.16q (%d bytes), but version %d was acknowledged", b.index, name, got, len(got), want)
		}
	}
	return nil
}

func checkFile(name string, content []byte) error {
	if !bytes.Equal(content, fileData(name)) {
		return fmt.Errorf("%s was acknowledged, but has %.16q (%d bytes)", name, content, len(content))
	}
	return nil
}

// checkAll returns an error unless read finds every write.
func (l ledger) checkAll(read func(name string) ([]byte, error)) error {
	for i, name := range append([]string{sharedFile(0), sharedFile(1)}, l.files...) {
		content, err := read(name)
		switch {
		case err != nil:
			err = fmt.Errorf("read %s: %w", name, err)
		case i < sharedFiles:
			err = l.checkShared(name, content)
		default:
			err = checkFile(name, content)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// mountClient is a writer and a reader at one export location. The mirrored's mu guards the last fields.
type mountClient struct {
	name          string // the host, or atAddress
	number        int
	address, path string
	stop          func()
	checked       int // how many files verify has read here

	version   int
	lastBegan time.Time     // of the newest acknowledged write
	waiting   time.Time     // since when no write was acknowledged; zero while none is tried
	longest   time.Duration // such wait
	errs      map[string]int
}

const atAddress = "service address"

func (c *mountClient) mount() *nfs.Hard { return &nfs.Hard{Address: c.address, Path: c.path} }

func (m *mirrored) acknowledged() ledger {
	m.mu.Lock()
	defer m.mu.Unlock()
	return ledger{slices.Clip(m.ledger.files), maps.Clone(m.ledger.blocks), slices.Clip(m.ledger.refused)}
}

// start runs the writer and the reader of a client until its stop is called.
func (m *mirrored) start(c *mountClient) {
	ctx, cancel := context.WithCancel(m.t.Context())
	var both sync.WaitGroup
	for i, call := range []func(context.Context, *mountClient, *nfs.Hard, *rand.Rand) error{m.write, m.read} {
		both.Go(func() {
			mount, chance := c.mount(), rand.New(rand.NewPCG(suite.seed, uint64(2*c.number+i)))
			defer mount.Close()
			for wait(ctx, between(chance, 0, 2*clientPace)) {
				if err := call(ctx, c, mount, chance); err != nil && ctx.Err() == nil {
					m.mu.Lock()
					c.errs[err.Error()]++
					m.mu.Unlock()
				}
			}
		})
	}
	c.stop = func() { cancel(); both.Wait() }
}

// write makes a new file or overwrites a block.
func (m *mirrored) write(ctx context.Context, c *mountClient, mount *nfs.Hard, chance *rand.Rand) error {
	m.mu.Lock()
	if m.resting {
		m.mu.Unlock()
		return nil
	}
	began := time.Now()
	if c.version++; c.waiting.IsZero() {
		c.waiting = began
	}
	m.writing++
	m.mu.Unlock()
	b := block{sharedFile(c.version), 1 + c.number*blocksPerClient + c.version/sharedFiles%blocksPerClient}
	data, isNew := blockData(c.version), false
	switch chance.IntN(6) {
	case 0:
		b.index = 0
	case 1, 2:
		b, isNew = block{file: fmt.Sprintf("file-%d-%d", c.number, c.version)}, true
		data = fileData(b.file)
		defer mount.Forget(ctx, b.file)
	}
	err := mount.Write(ctx, b.file, b.index*blockSize, data)
	m.mu.Lock()
	defer m.mu.Unlock()
	if isNew && err != nil {
		m.ledger.refused = append(m.ledger.refused, b.file)
	}
	switch m.writing--; {
	case err != nil:
		return fmt.Errorf("write: %w", err)
	case isNew:
		m.ledger.files = append(m.ledger.files, b.file)
	case b.index > 0:
		m.ledger.blocks[b] = c.version
	}
	host := c.name
	if host == atAddress {
		host = m.net.Holder(m.address)
	}
	if since, is := m.cutOff[host]; is && began.After(since) {
		m.t.Errorf("%s is cut off, and has acknowledged a write to %s through the location of %s", host, b.file, c.name)
	}
	c.lastBegan, c.longest, c.waiting = began, max(c.longest, time.Since(c.waiting)), time.Time{}
	m.writes++
	return nil
}

// read reads a shared file, which stays open, or one of the newest files. It must find all writes that
// were acknowledged before it began.
func (m *mirrored) read(ctx context.Context, c *mountClient, mount *nfs.Hard, chance *rand.Rand) error {
	before := m.acknowledged()
	name, check := sharedFile(chance.IntN(sharedFiles)), before.checkShared
	if n := len(before.files); n > 0 && chance.IntN(3) == 0 {
		name, check = before.files[n-1-chance.IntN(min(n, 5))], checkFile
		defer mount.Forget(ctx, name)
	}
	content, err := mount.Read(ctx, name)
	if err != nil && !errors.Is(err, nfs.NotFound) {
		if ctx.Err() == nil {
			m.t.Errorf("%s %s answers a read of %s with: %v", time.Now().Format(time.StampMilli), c.name, name, err)
		}
		return fmt.Errorf("read: %w", err)
	}
	if stale := check(name, content); stale != nil {
		m.t.Errorf("%s old data through %s: %v", time.Now().Format(time.StampMilli), c.name, errors.Join(stale, err))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reads++
	return nil
}

// awaitWrites waits until each client, except those of some hosts, has an acknowledgement of a new write.
func (m *mirrored) awaitWrites(except ...string) {
	m.t.Helper()
	since := time.Now()
	m.await("writes go on", func(context.Context) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, c := range m.clients {
			if c.lastBegan.Before(since) && !slices.Contains(except, c.name) {
				return fmt.Errorf("none through %s, whose errors are %v", c.name, c.errs)
			}
		}
		return nil
	})
}

// tell logs the longest pause and the errors of each client since the last call. It returns the number of errors.
func (m *mirrored) tell(event string) (errs int) {
	m.t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	text := ""
	for _, name := range slices.Sorted(maps.Keys(m.clients)) {
		c := m.clients[name]
		if text += fmt.Sprintf("; %s %.1fs", name, c.longest.Seconds()); !c.waiting.IsZero() && time.Since(c.waiting) > time.Second {
			text += fmt.Sprintf(", waits for %.1fs", time.Since(c.waiting).Seconds())
		}
		for _, err := range slices.Sorted(maps.Keys(c.errs)) {
			text += fmt.Sprintf(" [%d times %s]", c.errs[err], err)
			errs += c.errs[err]
		}
		c.longest, c.errs = 0, map[string]int{}
	}
	m.t.Logf("%s %s%s", time.Now().Format(time.TimeOnly), event, text)
	return errs
}
