package demo

import (
	"bytes"
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tarn/cmd/tarn/dev"
)

// nfsClient runs the command-line tools of libnfs, a real NFS client that needs no kernel support, no
// mount and no root. before is a command prefix for these tools.
type nfsClient struct {
	cp, cat string
	before  []string
	files   int // number of attempted writes
}

// nfsUser is the UID for writes over NFS, because the server squashes root.
const nfsUser = 1000

// shiftedClock returns a command prefix that sets a program's monotonic clock 25 days ahead. libnfs
// derives the verifier of an exclusive create from that clock, and the server stores it in the file's
// timestamps. zfs-fuse has only 31 bits for those, and with a shorter uptime the verifier needs 32.
func shiftedClock() []string { return []string{"unshare", "--time", "--monotonic", "2200000"} }

func (c nfsClient) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	line := append(slices.Clone(c.before), program)
	line = append(line, args...)
	return exec.CommandContext(ctx, line[0], line[1:]...)
}

// findNFS returns the libnfs client, or nil if it is not installed.
func findNFS() *nfsClient {
	cp, err := exec.LookPath("nfs-cp")
	if err != nil {
		return nil
	}
	cat, err := exec.LookPath("nfs-cat")
	if err != nil {
		return nil
	}
	return &nfsClient{cp: cp, cat: cat}
}

// useNFS writes and reads through a real NFS client, if shares are exported and the client is
// installed.
func (s *story) useNFS(ctx context.Context) error {
	r, err := s.replica(ctx, s.first)
	if err != nil {
		return err
	}
	n, err := s.cluster.Node(s.nodeOf(r))
	if err != nil || n.NFS == 0 {
		return err
	}
	if s.nfs = findNFS(); s.nfs == nil {
		s.say("\n(The chapter on NFS is left out: it needs nfs-cp and nfs-cat, of Debian's libnfs-utils.)")
		return nil
	}
	if s.cluster.Engine() == dev.ZFSFuse {
		s.nfs.before = shiftedClock()
	}
	s.title("Clients use the share over NFS. This command tells them how to mount it.")
	if err := s.tarn(ctx, typed, "share", "show", shareName); err != nil {
		return err
	}
	file, err := s.nfsWrites(ctx, s.first)
	if err != nil {
		return err
	}
	if err := s.nfsReads(ctx, s.second, file); err != nil {
		return err
	}
	return s.nfsRefused(ctx, s.second, "the copy is read-only")
}

// nfsAfterPromotion checks that the same access rules now allow writes on the new active replica only.
func (s *story) nfsAfterPromotion(ctx context.Context) error {
	if s.nfs == nil {
		return nil
	}
	file, err := s.nfsWrites(ctx, s.second)
	if err != nil {
		return err
	}
	if err := s.nfsReads(ctx, s.first, file); err != nil {
		return err
	}
	return s.nfsRefused(ctx, s.first, "the old host is read-only now")
}

// nfsURL returns the libnfs URL of a file in a replica.
func (s *story) nfsURL(ctx context.Context, replica, file string) (string, error) {
	r, err := s.replica(ctx, replica)
	if err != nil {
		return "", err
	}
	n, err := s.cluster.Node(s.nodeOf(r))
	if err != nil {
		return "", err
	}
	u := url.URL{Scheme: "nfs", Host: n.IP, Path: filepath.Join(r.GetObserved().GetMountpoint(), file)}
	// The order matters to libnfs: version creates the connection, and uid and gid apply to it.
	u.RawQuery = fmt.Sprintf("version=%d&nfsport=%d&mountport=%d&uid=%d&gid=%d", n.NFSVersion, n.NFS, n.NFS, nfsUser, nfsUser)
	return u.String(), nil
}

// nfsContent returns the content of a test file. It is small enough for Debian's libnfs to write over
// NFSv4 in one piece.
func nfsContent(file string) []byte {
	return []byte(strings.Repeat(file+" was written over NFS\n", 60))
}

// nfsCopy returns a command that copies a file of known content to a replica.
func (s *story) nfsCopy(ctx context.Context, replica, file string) (call, error) {
	local := filepath.Join(s.cfg.Dir, file)
	if err := os.WriteFile(local, nfsContent(file), 0o600); err != nil {
		return call{}, err
	}
	to, err := s.nfsURL(ctx, replica, file)
	return call{cmd: s.nfs.command(ctx, s.nfs.cp, local, to), words: []string{"nfs-cp", local, to}}, err
}

// nfsWrites retries a write over NFS until the export allows it, and returns the file's name. Each
// attempt uses a new name, because a failed one may leave a partial file.
func (s *story) nfsWrites(ctx context.Context, replica string) (file string, err error) {
	begun := time.Now()
	err = s.until(ctx, "a client may write", func(ctx context.Context) (bool, error) {
		s.nfs.files++
		file = fmt.Sprintf("over-nfs-%d", s.nfs.files)
		write, err := s.nfsCopy(ctx, replica, file)
		if err != nil {
			return false, err
		}
		if out, err := write.cmd.CombinedOutput(); err != nil {
			return false, fmt.Errorf("%w: %s", err, out)
		}
		s.detail("\n$ %s\n   %s after the first try", write.line(), time.Since(begun).Round(time.Millisecond))
		return true, nil
	})
	if err != nil {
		return "", err
	}
	dir, err := s.mountpoint(ctx, replica)
	if err != nil {
		return "", err
	}
	got, err := os.ReadFile(filepath.Join(dir, file))
	if err != nil {
		return "", err
	}
	return file, s.check(bytes.Equal(got, nfsContent(file)), "a real NFS client has written a file into the share")
}

func (s *story) nfsReads(ctx context.Context, replica, file string) error {
	from, err := s.nfsURL(ctx, replica, file)
	if err != nil {
		return err
	}
	s.detail("\n$ nfs-cat '%s'", from)
	err = s.until(ctx, "the copy shows "+file+" over NFS", func(ctx context.Context) (bool, error) {
		out, err := s.nfs.command(ctx, s.nfs.cat, from).Output()
		if err == nil && !bytes.Equal(out, nfsContent(file)) {
			err = fmt.Errorf("%d bytes of something else", len(out))
		}
		return err == nil, err
	})
	if err != nil {
		return err
	}
	return s.check(true, "it has read the same %d bytes from the copy", len(nfsContent(file)))
}

func (s *story) nfsRefused(ctx context.Context, replica, why string) error {
	write, err := s.nfsCopy(ctx, replica, "refused")
	if err != nil {
		return err
	}
	err = s.run(hidden, write)
	refused := err != nil && (strings.Contains(s.last, "ERR_ROFS") || strings.Contains(s.last, "ERR_ACC"))
	return s.check(refused, "%s: a write over NFS is refused", why)
}
