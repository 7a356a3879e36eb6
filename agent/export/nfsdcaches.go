package export

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"tarn/internal/extraspec"
	"tarn/internal/mounts"
)

// The kernel makes upcalls through these caches to learn a client's access; see nfsd(7). An answer
// repeats the question and adds an expiry time and, unless it is a refusal, the requested value. A
// client's address serves as its name.
const (
	cacheClients = "auth.unix.ip" // nfsd ADDRESS: the client's name
	cacheHandles = "nfsd.fh"      // CLIENT TYPE FSID: the path
	cacheExports = "nfsd.export"  // CLIENT PATH: the options
)

// Options of an export, from linux/nfsd/export.h.
const (
	optionReadOnly   = 0x1
	optionAnyPort    = 0x2
	optionSquashRoot = 0x4
	optionSquashAll  = 0x8
	optionNoHide     = 0x200
	optionNoSubtree  = 0x400
	optionFSID       = 0x2000
	optionV4Root     = 0x10000
)

// Types of fsids: 16 bytes of UUID; and for a directory that is not the root of its file system, its inode before them.
const fsidUUID, fsidInodeUUID = 6, 7

// Lifetimes of cache entries. grantLife is long, so that clients are still served while no process
// answers upcalls. Every change of the rules flushes the caches.
const grantLife, refusalLife = 30 * 24 * time.Hour, time.Minute

func cacheFile(cache, name string) string { return "/proc/thread-self/net/rpc/" + cache + "/" + name }

// answerCaches starts one goroutine per cache in group to answer its upcalls.
func (n *Nfsd) answerCaches(ctx context.Context, group *errgroup.Group) error {
	withGroups := managesGroups(ctx)
	return n.config.Namespace.Do(func() error {
		if withGroups {
			channel, err := os.OpenFile(cacheFile(cacheGroups, "channel"), os.O_RDWR, 0)
			if err != nil {
				return err
			}
			group.Go(func() error { return n.answerGroups(ctx, channel) })
		}
		for _, cache := range []string{cacheClients, cacheHandles, cacheExports} {
			channel, err := os.OpenFile(cacheFile(cache, "channel"), os.O_RDWR, 0)
			if err != nil {
				return err
			}
			n.channels[cache] = channel
		}
		for cache, channel := range n.channels {
			group.Go(func() error {
				return eachUpcall(ctx, channel, time.Hour, func(question []byte) {
					n.table.mu.Lock()
					defer n.table.mu.Unlock()
					n.reply(cache, string(question))
				})
			})
		}
		close(n.ready)
		group.Go(func() error { return n.retryUpcalls(ctx) })
		return nil
	})
}

// reply answers an upcall, unless the answer is a refusal that an awaited share may change. The caller holds n.table.mu.
func (n *Nfsd) reply(cache, question string) {
	answer := n.answer(cache, question, time.Now())
	if strings.HasSuffix(answer, " \n") && n.awaits(cache, question) {
		n.open[cache][question] = true
		return
	}
	delete(n.open[cache], question)
	if _, err := n.channels[cache].WriteString(answer); err != nil {
		n.config.Logger.Warn("the kernel's NFS server refuses an answer", "question", question, "err", err)
	}
}

// awaits reports whether an upcall may be about a share that is not exported yet.
func (n *Nfsd) awaits(cache, question string) bool {
	if n.config.Awaited == nil || cache == cacheExports {
		return false
	}
	return slices.ContainsFunc(n.config.Awaited(), func(fsid string) bool {
		meant := cache == cacheClients || strings.Contains(question, fsidHex(Export{FSID: fsid}))
		return meant && !slices.ContainsFunc(n.table.rows, func(r *row) bool { return r.FSID == fsid && n.where.offered(r.Export) })
	})
}

func (n *Nfsd) answerOpenUpcalls() {
	n.table.mu.Lock()
	defer n.table.mu.Unlock()
	for cache, questions := range n.open {
		for question := range questions {
			n.reply(cache, question)
		}
	}
}

// retryUpcalls answers the open upcalls for shares that are no longer awaited, until ctx ends.
func (n *Nfsd) retryUpcalls(ctx context.Context) error {
	for ticker := time.Tick(refusalPoll); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker:
			n.answerOpenUpcalls()
		}
	}
}

// eachUpcall calls handle for each message from the kernel until ctx ends, and then closes file. It
// retries the read after the duration silence, because removing a pipe does not wake its reader.
func eachUpcall(ctx context.Context, file *os.File, silence time.Duration, handle func([]byte)) error {
	defer file.Close()
	defer context.AfterFunc(ctx, func() { _ = file.Close() })()
	raw, err := file.SyscallConn()
	for message := make([]byte, 4096); err == nil; {
		var n int
		_ = file.SetReadDeadline(time.Now().Add(silence)) // Read reports a closed file
		switch ended := raw.Read(func(fd uintptr) bool { n, err = unix.Read(int(fd), message); return n != 0 }); {
		case errors.Is(ended, os.ErrDeadlineExceeded):
		case ended != nil:
			err = ended
		case err == nil:
			handle(message[:n])
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("read %s: %w", file.Name(), err)
}

func (n *Nfsd) answer(cache, question string, now time.Time) string {
	words, found := strings.Fields(question), ""
	switch {
	case cache == cacheClients && len(words) == 2 && len(n.reachedBy(words[1])) > 0:
		found = words[1]
	case cache == cacheHandles && len(words) == 3:
		found = n.pathOf(words[0], words[1]+" "+words[2])
	case cache == cacheExports && len(words) == 2:
		found = n.optionsOf(words[0], words[1])
	}
	life := grantLife
	if found == "" || strings.Contains(question+found, snapshotDir) { // a cached snapshot cannot be unmounted
		life = refusalLife
	}
	return fmt.Sprintf("%s %d %s\n", strings.Join(words, " "), now.Add(life).Unix(), found)
}

// reachedBy returns the exports that admit a client, with ReadOnly set to that client's access level.
func (n *Nfsd) reachedBy(client string) (all []Export) {
	address, _ := netip.ParseAddr(client)
	for _, e := range n.table.list() {
		if rule, ok := matchClient(e.Clients, address); ok && n.where.offered(e) {
			e.ReadOnly = rule.ReadOnly
			all = append(all, e)
		}
	}
	return all
}

func fsidHex(e Export) string { return strings.ReplaceAll(e.FSID, "-", "") }

func (n *Nfsd) pathOf(client, fsid string) string {
	if fsid == `1 \x00000000` {
		return n.where.root()
	}
	for _, e := range n.reachedBy(client) {
		if fsid == fmt.Sprintf(`%d \x%s`, fsidUUID, fsidHex(e)) {
			return escapeSpaces(n.where.root() + e.Name)
		}
		if id, ok := strings.CutPrefix(fsid, fmt.Sprintf(`%d \x`, fsidUUID)); ok && strings.HasPrefix(id, snapshotFSID(e, "")[:16]) {
			return n.snapshotOf(e, id)
		}
	}
	kind, id, _ := strings.Cut(fsid, " ")
	if kind != strconv.Itoa(fsidUUID) && kind != strconv.Itoa(fsidInodeUUID) {
		return ""
	}
	reached := n.reachedBy(client)
	names := passages(n.table.list(), reached)
	for _, e := range reached { // the client may have mounted it when it was a passage
		names = append(names, e.Name)
	}
	for _, name := range names {
		if strings.HasSuffix(id, passageFSID(name)) {
			return escapeSpaces(n.where.root() + name)
		}
	}
	return ""
}

// passages returns the names of the directories that an NFSv4 client has to cross on its way to the reached exports, and
// that lie in none of those. It sees nothing else in them.
func passages(all, reached []Export) (names []string) {
	open := map[string]bool{}
	for _, e := range all {
		open[e.Name] = false
	}
	for _, e := range reached {
		open[e.Name] = true
	}
	for _, e := range reached {
		var crossed []string // since the last export
		for dir := path.Dir(e.Name); len(dir) > 1; dir = path.Dir(dir) {
			admits, exported := open[dir]
			if admits {
				break
			}
			if crossed = append(crossed, dir); exported {
				names, crossed = append(names, crossed...), nil
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// passageFSID returns the fsid of a passage in hex. It is the same on every host.
func passageFSID(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:16])
}

// snapshotFSID returns the fsid of a share's snapshot in hex. Its first half identifies the share and
// its second half the snapshot. It is the same on every host.
func snapshotFSID(e Export, name string) string {
	share, snapshot := sha256.Sum256([]byte(e.FSID)), sha256.Sum256([]byte(name))
	return hex.EncodeToString(share[:8]) + hex.EncodeToString(snapshot[:8])
}

// snapshotOf returns the escaped path of the share's snapshot with the given fsid, and triggers ZFS to
// mount it. It returns "" if there is no such snapshot.
func (n *Nfsd) snapshotOf(e Export, fsid string) string {
	dir := n.where.root() + e.Name + snapshotDir
	if !hasSnapshotDir(e.Mountpoint) {
		return ""
	}
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if snapshotFSID(e, entry.Name()) != fsid {
			continue
		}
		if _, err := os.Stat(dir + entry.Name() + "/."); err == nil {
			return escapeSpaces(dir + entry.Name())
		}
	}
	return ""
}

func (n *Nfsd) optionsOf(client, dir string) string {
	const format = "%d %d %d 0 secinfo 1 1 %[1]d" // anonymous UID and GID, as signed numbers; AUTH_SYS only
	options := optionNoSubtree
	if n.config.AnyPort {
		options |= optionAnyPort
	}
	if dir == n.where.root() {
		return fmt.Sprintf(format, options|optionReadOnly|optionSquashRoot|optionFSID|optionV4Root, extraspec.Nobody, extraspec.Nobody)
	}
	for _, e := range n.reachedBy(client) {
		fsid, share := fsidHex(e), n.where.root()+e.Name
		name, below := strings.CutPrefix(mounts.Unescape(dir), share+snapshotDir)
		if below && !strings.Contains(name, "/") && hasSnapshotDir(e.Mountpoint) {
			fsid, options = snapshotFSID(e, name), options|optionReadOnly|optionNoHide
		} else if mounts.Unescape(dir) != share {
			continue
		} else if e.Member {
			options |= optionNoHide
		}
		options |= map[Squash]int{SquashRoot: optionSquashRoot, SquashAll: optionSquashRoot | optionSquashAll}[e.Squash]
		if e.ReadOnly {
			options |= optionReadOnly
		}
		return fmt.Sprintf(format, options, int32(e.anonymous().UID), int32(e.anonymous().GID)) + ` uuid \x` + fsid
	}
	name, inside := strings.CutPrefix(mounts.Unescape(dir), n.where.root())
	if inside && slices.Contains(passages(n.table.list(), n.reachedBy(client)), name) {
		// Root is not squashed, so that it can mount below a private directory.
		return fmt.Sprintf(format, options|optionReadOnly|optionV4Root, extraspec.Nobody, extraspec.Nobody) + ` uuid \x` + passageFSID(name)
	}
	return ""
}

// mountable is like reachedBy but locks n.table.mu, for use by the MOUNT protocol.
func (n *Nfsd) mountable(client netip.Addr) []Export {
	n.table.mu.Lock()
	defer n.table.mu.Unlock()
	return n.reachedBy(client.String())
}

func (n *Nfsd) paths(client netip.Addr) (all []string) {
	for _, e := range n.mountable(client) {
		all = append(all, e.Name)
	}
	return all
}

// handle returns the kernel's file handle for a share or a directory in it, in the layout of
// fs/nfsd/nfsfh.h. It returns nil if the client may not mount dir.
func (n *Nfsd) handle(dir string, client netip.Addr) []byte {
	for _, e := range slices.Backward(n.mountable(client)) { // members before the shares around them
		fsid, _ := hex.DecodeString(fsidHex(e)) // checked when it was exported
		handle := append([]byte{1, 0, fsidUUID, 0}, fsid...)
		if dir == e.Name {
			return handle
		}
		if below, ok := strings.CutPrefix(dir, e.Name+"/"); ok {
			return withDirectory(handle, n.where.root()+e.Name, below)
		}
	}
	return nil
}

func withDirectory(handle []byte, root, below string) []byte {
	dir, err := os.OpenInRoot(root, below+"/.") // the suffix restricts this to directories
	if err != nil {
		return nil
	}
	defer dir.Close()
	id, _, err := unix.NameToHandleAt(int(dir.Fd()), "", unix.AT_EMPTY_PATH)
	if err != nil {
		return nil
	}
	handle[3] = byte(id.Type())
	return append(handle, id.Bytes()...)
}
