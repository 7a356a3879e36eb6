package export

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/export/nfs3"
	"tarn/agent/netns"
)

// An export of the kernel's server is in force only while it has a permit: a symbolic link below /run to its
// mountpoint, which its option mountpoint= names. Without the link rpc.mountd leaves the kernel's questions about
// file handles unanswered, so clients wait. For an export that is not in its table it says "stale" instead.
// A host that boots has no permits, whichever datasets are mounted.

func (k *Kernel) permitPath(mountpoint string) string {
	return filepath.Join(k.config.Permits, nameOf(mountpoint))
}

// permitOption ends in "/.", because rpc.mountd does not follow a link at the end of the path.
func (k *Kernel) permitOption(mountpoint string) string {
	return "mountpoint=" + k.permitPath(mountpoint) + "/."
}

func (k *Kernel) permitted(mountpoint string) bool {
	_, err := os.Lstat(k.permitPath(mountpoint))
	return err == nil
}

// permit puts an export in force, and lets its waiting clients go on. The caller holds k.mu.
func (k *Kernel) permit(export Export) error {
	mountpoint := export.Mountpoint
	if k.permitted(mountpoint) {
		return nil
	}
	awaited := false
	k.eachOpenQuestion(func(_ int, question string) { awaited = awaited || strings.Contains(question, fsidHex(export)) })
	if awaited {
		_ = reconnect(netns.Host, export) // the export matters more than one request
	}
	if err := errors.Join(os.MkdirAll(k.config.Permits, 0o700), os.Symlink(mountpoint, k.permitPath(mountpoint))); err != nil {
		return err
	}
	// A client that has looked the path up meanwhile was refused, and the kernel would repeat that for a minute.
	return k.flushCaches(cacheExports)
}

// reconnect makes the clients of an export connect again and repeat their requests, so that the kernel drops the
// requests that it has put aside. Linux 6.12 forgets that those came from a privileged port, and may refuse them.
func reconnect(in netns.Namespace, export Export) error {
	return in.Reset(nfs3.PortNFS, func(client netip.Addr) bool {
		_, admitted := matchClient(export.Clients, client)
		return admitted
	})
}

// needsPermit reports whether all exports of a mountpoint depend on its permit. Those that an earlier release
// or another program has made do not.
func (k *Kernel) needsPermit(table etab, mountpoint string) bool {
	if text, _ := os.ReadFile(k.file(mountpoint)); bytes.Contains(text, []byte(",mountpoint,")) {
		return false
	}
	return !slices.ContainsFunc(table, func(line etabLine) bool {
		return (line.path == mountpoint || line.path == mountpoint+controlDir) && !slices.Contains(line.options, k.permitOption(mountpoint))
	})
}

// suspend takes the permits of mountpoints away, in the order of their paths, and withdraws the exports that need
// none. It never blocks on a file system. It returns the errors by mountpoint.
func (k *Kernel) suspend(ctx context.Context, mountpoints ...string) map[string]error {
	table, unread := k.etab()
	failed := map[string]error{}
	var others []string
	for _, m := range slices.Sorted(slices.Values(mountpoints)) {
		if failed[m] = unlessGone(os.Remove(k.permitPath(m))); failed[m] != nil || unread != nil || !k.needsPermit(table, m) {
			others = append(others, m)
		}
	}
	if len(others) < len(mountpoints) && k.flushCaches(cacheHandles, cacheExports) != nil {
		others = mountpoints
	}
	if len(others) > 0 {
		maps.Copy(failed, k.withdraw(ctx, others...))
	}
	return failed
}

// flushCaches makes the kernel ask rpc.mountd again. There are no caches before its server is loaded.
func (k *Kernel) flushCaches(caches ...string) (err error) {
	for _, cache := range caches {
		file, unopened := os.OpenFile(filepath.Join(k.config.Caches, cache, "flush"), os.O_WRONLY, 0)
		if err = errors.Join(err, unlessGone(unopened)); unopened == nil {
			_, unwritten := file.WriteString(strconv.FormatInt(time.Now().Unix(), 10) + "\n")
			err = errors.Join(err, unwritten, file.Close())
		}
	}
	return err
}

// Dismiss removes the export with an fsid if its clients wait, so that they get an error.
func (k *Kernel) Dismiss(ctx context.Context, fsid string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	i := slices.IndexFunc(k.table.rows, func(r *row) bool { return r.FSID == fsid })
	if i < 0 || k.permitted(k.table.rows[i].Mountpoint) {
		return nil
	}
	mountpoint := k.table.rows[i].Mountpoint
	if err := k.withdraw(ctx, mountpoint)[mountpoint]; err != nil {
		return fmt.Errorf("remove export %s: %w", mountpoint, err)
	}
	defer k.answerOpenQuestions()
	k.noteEnd(mountpoint)
	return k.table.remove(mountpoint)
}

// noteEnd records that the file handles of a mountpoint's export are stale from now on. The caller holds k.mu.
func (k *Kernel) noteEnd(mountpoint string) {
	if e, ok := k.table.at(mountpoint); ok {
		k.ended[fsidHex(e)] = true
	}
}

// answerOpenQuestions answers the questions about file handles that rpc.mountd has left open, for the exports that
// are back or have ended. The kernel and rpc.mountd would take them up only after two minutes. An answer names a
// path, and grants no access to it. The caller holds k.mu.
func (k *Kernel) answerOpenQuestions() {
	k.eachOpenQuestion(func(channel int, question string) {
		if answer, known := k.answerHandle(question, time.Now()); known {
			_, _ = unix.Write(channel, []byte(answer)) // after a failure the client waits for rpc.mountd
		}
	})
}

func (k *Kernel) eachOpenQuestion(visit func(channel int, question string)) {
	channel, err := unix.Open(filepath.Join(k.config.Caches, cacheHandles, "channel"), unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return // no server, no questions
	}
	defer unix.Close(channel)
	for question := make([]byte, 4096); ; {
		n, _ := unix.Read(channel, question) // each read gives one question, and 0 after the last
		if n <= 0 {
			return
		}
		visit(channel, string(question[:n]))
	}
}

// answerHandle returns the answer to a question of the form CLIENT TYPE FSID, if that is about an export that is in
// force or has ended.
func (k *Kernel) answerHandle(question string, now time.Time) (answer string, known bool) {
	words := strings.Fields(question)
	if len(words) != 3 || words[1] != strconv.Itoa(fsidUUID) {
		return "", false
	}
	fsid, path := strings.TrimPrefix(words[2], `\x`), ""
	known = k.ended[fsid]
	if i := slices.IndexFunc(k.table.rows, func(r *row) bool { return fsidHex(r.Export) == fsid }); i >= 0 {
		mountpoint := k.table.rows[i].Mountpoint
		path, known = escapeSpaces(mountpoint), k.permitted(mountpoint)
	}
	return fmt.Sprintf("%s %d %s\n", strings.Join(words, " "), now.Add(refusalLife).Unix(), path), known
}
