package inplace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"tarn/agent/naming"
	"tarn/internal/display"
	"tarn/zfs"
)

// Refusal is the reason why a place cannot be granted, with its remedy.
type Refusal string

// Error implements error.
func (r Refusal) Error() string { return string(r) }

func refusef(format string, args ...any) error { return Refusal(fmt.Sprintf(format, args...)) }

// needsRoot returns a refusal that root can overrule.
func needsRoot(p Place, dir, why string) error {
	return refusef("%s: if that is right, run on this host as root: tarn allow-dataset %s %s", why, display.ShellWord(p.Dataset), display.ShellWord(dir))
}

var (
	systemPath = regexp.MustCompile(`^/($|(s?bin|boot|dev|etc|lib(32|64|x32)?|nix|opt|proc|root|run|sys|usr|var)(/|$))`)
	dataPath   = regexp.MustCompile(`^/(opt|var)/.`)
	sharedPath = regexp.MustCompile(`^/var/(lib|(run|lock|lib/tarn[^/]*)(/.*)?)$`)
)

// IsSystemPath reports whether dir is, or lies in, a directory of the operating system.
func IsSystemPath(dir string) bool { return systemPath.MatchString(dir) }

// Allowable reports whether dir is a system path at which programs keep their data.
func Allowable(dir string) bool { return dataPath.MatchString(dir) && !sharedPath.MatchString(dir) }

func isClean(dir string) bool {
	return path.IsAbs(dir) && path.Clean(dir) == dir && !strings.ContainsFunc(dir, unicode.IsControl)
}

// within reports whether the path or dataset name inner is outer, or lies below it.
func within(inner, outer string) bool { return strings.HasPrefix(inner+"/", outer+"/") }

// finding is the state of the dataset of a claim.
type finding struct {
	exists bool
	guid   zfs.GUID
	// volume means that it is one, and source that it is backed up.
	volume, source bool
	// mountpoint is the dataset's, or the one that it would inherit; "" for none and legacy.
	mountpoint string
	// mounted lists the directories at which it is mounted now.
	mounted  []string
	children bool
	// missing lists the parents that have to be created, the outermost first. top is the mountpoint that
	// the outermost new dataset would inherit.
	missing []string
	top     string
}

// examine reads the state of a claim's dataset, and checks the claim.
func (s *Store) examine(ctx context.Context, p Place) (f finding, err error) {
	if err := s.checkName(p); err != nil {
		return f, err
	}
	allowed, err := load[string](filepath.Join(s.cfg.Dir, allowedFile))
	if err != nil {
		return f, err
	}
	if f, err = s.find(ctx, p.Dataset); err != nil {
		return f, err
	}
	switch {
	case f.source:
		return f, refusef("dataset %s is the source of a backup, which tarn does not change: name another dataset", p.Dataset)
	case f.volume && p.Kind != Inert:
		return f, refusef("%s is no file system: name another dataset", p.Dataset)
	case s.cfg.NoPaths:
		f.mountpoint, f.top = "", ""
	}
	held, known := s.Of(p.Dataset)
	consent, byRoot := allowed[p.Dataset]
	if p.Tree != "" {
		// A dataset that does not exist yet has no files of others. It is checked like a single new copy.
		if below, err := s.treeConsent(p, allowed, cmp.Or(p.Path, f.mountpoint), consent); err == nil {
			consent, byRoot = below, true
		} else if f.exists || s.cfg.OnlyAllowed {
			return f, err
		}
	}
	if p.Kind == Inert {
		return s.examineInert(p, f, byRoot)
	}
	// The mountpoint that the dataset has or inherits counts too, since it can be mounted there.
	dirs := []string{p.Path, cmp.Or(f.top, f.mountpoint)}
	if own := s.records()[p.Replica]; f.guid != 0 && own.GUID == f.guid {
		// Only root can have given the claimed dataset another name or mountpoint.
		held = Record{Place: own.Place, Found: f.mountpoint}
	} else if err := s.checkNew(p, f, known || byRoot); err != nil {
		return f, err
	} else if f.mountpoint == "" && !known {
		dirs = append(dirs, f.mounted...)
	}
	for _, dir := range dirs {
		if s.cfg.NoPaths || dir == "" || dir == held.Path || dir == held.Found || dir == f.top && byRoot {
			continue
		}
		if err := s.checkPath(p, dir, consent, f); err != nil {
			return f, err
		}
	}
	return f, nil
}

// examineInert is the rest of examine for a place without a path. The copy of a system has the mountpoints of one, and
// the copy of a disk is a volume, so only root can tell such a copy from this host's own datasets.
func (s *Store) examineInert(p Place, f finding, byRoot bool) (finding, error) {
	_, known := s.Of(p.Dataset)
	system := f.exists && (f.volume || IsSystemPath(f.mountpoint))
	switch f.mountpoint, f.top = "", ""; {
	case f.guid != 0 && s.records()[p.Replica].GUID == f.guid:
		return f, nil
	case slices.ContainsFunc(f.mounted, IsSystemPath):
		return f, refusef("dataset %s is mounted at a path of the operating system: unmount it, or name another dataset", p.Dataset)
	case system && !byRoot && !known && s.cfg.Unprivileged:
		return f, needsRoot(p, "/"+p.Dataset, "dataset "+p.Dataset+" is a volume, or has a mountpoint of the operating system")
	}
	return f, s.checkNew(p, f, known || byRoot)
}

// checkNew checks a dataset that the replica has not claimed before. permitted means that root has allowed
// its name, or that the name is claimed already.
func (s *Store) checkNew(p Place, f finding, permitted bool) error {
	former, _ := s.Of(p.Dataset)
	for _, other := range s.records() {
		if p.Kind == Inert && former.Kind == Inert && (former.isFellow(other) || other.Kind == Inert && former.Replica == p.Replica) {
			continue // the copy of a backup that the cluster has lost is taken in again, one dataset at a time
		}
		if name := other.Dataset; name != "" && name != p.Dataset && other.Replica != p.Replica && !p.isFellow(other) && (within(name, p.Dataset) || within(p.Dataset, name)) {
			return refusef("dataset %s and the replica %s lie within each other: name a dataset elsewhere", p.Dataset, name)
		}
	}
	switch dir := cmp.Or(p.Path, f.mountpoint, "/"+p.Dataset); {
	case permitted:
	case s.cfg.OnlyAllowed:
		return needsRoot(p, dir, "helper.adopt is not set in agent.toml, so tarn may not use the dataset "+p.Dataset)
	case f.children && s.cfg.Unprivileged:
		return needsRoot(p, dir, "dataset "+p.Dataset+" has others below it")
	}
	return nil
}

// checkName refuses a dataset outside of the pools, or within a base.
func (s *Store) checkName(p Place) error {
	if err := zfs.ValidateDataset(p.Dataset); err != nil {
		return Refusal(err.Error())
	}
	if p.Path != "" && !isClean(p.Path) {
		return refusef("%q is not a clean absolute path", p.Path)
	}
	pool, _, below := strings.Cut(p.Dataset, "/")
	served := false
	for base := range s.cfg.Bases {
		if served = served || path.Dir(base) == pool; within(p.Dataset, base) {
			return refusef("dataset %s is where tarn keeps its own: name one outside of %s", p.Dataset, base)
		}
	}
	if !served || !below && p.Kind != Source {
		return refusef("%s is no dataset below a pool that this host uses", p.Dataset)
	}
	return nil
}

func (s *Store) find(ctx context.Context, dataset string) (f finding, err error) {
	list, err := s.cfg.Engine.Datasets(ctx, dataset)
	if errors.Is(err, zfs.ErrNotExist) {
		return s.findParent(ctx, dataset)
	}
	i := slices.IndexFunc(list, func(d zfs.Dataset) bool { return d.Name == dataset })
	switch {
	case err != nil && !errors.Is(err, zfs.ErrInvalid):
		return f, err
	case i < 0:
		return f, refusef("%s is no file system: name another dataset", dataset)
	}
	d := list[i]
	return finding{
		exists: true, guid: d.GUID, volume: d.Volume, source: d.Local(naming.MarkSource) != "", mountpoint: d.Mountpoint, mounted: zfs.MountedAt(dataset), children: len(list) > 1,
	}, nil
}

// findParent describes a dataset that does not exist, from its nearest parent that does.
func (s *Store) findParent(ctx context.Context, dataset string) (f finding, err error) {
	for outermost := dataset; ; outermost = path.Dir(outermost) {
		parent := path.Dir(outermost)
		props, err := s.cfg.Engine.Get(ctx, parent, zfs.PropMountpoint)
		if errors.Is(err, zfs.ErrNotExist) && strings.Contains(parent, "/") {
			f.missing = slices.Insert(f.missing, 0, parent)
			continue
		}
		if dir := props[zfs.PropMountpoint].Value; path.IsAbs(dir) {
			f.top, f.mountpoint = path.Join(dir, path.Base(outermost)), path.Join(dir, strings.TrimPrefix(dataset, parent))
		}
		return f, err
	}
}

// checkPath decides whether the dataset of p may be mounted at dir. consent is the path that root allowed.
func (s *Store) checkPath(p Place, dir, consent string, f finding) error {
	if len(s.enclosing(p, dir)) > 0 {
		return nil // it is mounted without following links
	}
	if p.Tree != "" && consent != "" && within(dir, consent) {
		consent = dir
	}
	if other := s.overlap(p, dir); other != "" {
		return refusef("the path %s is taken: it overlaps %s, where tarn mounts another replica. Give the dataset another mountpoint", dir, other)
	}
	mounted := slices.Contains(f.mounted, dir)
	switch {
	case !IsSystemPath(dir) || dir == consent || mounted && !s.cfg.Unprivileged:
	case Allowable(dir):
		return needsRoot(p, dir, dir+" is a path of the operating system")
	default:
		return refusef("%s is a path of the operating system: give the dataset another mountpoint (zfs set mountpoint=/srv/NAME)", dir)
	}
	if mounted || f.exists && dir == f.mountpoint && !s.cfg.Unprivileged {
		return nil
	}
	if !isEmpty(dir) {
		return refusef("the path %s is taken: dataset %s would hide the files there. Move them away first", dir, p.Dataset)
	}
	if weak := untrusted(dir); weak != "" && dir != consent {
		return needsRoot(p, dir, weak+" is a link, or other users than root can change it")
	}
	return nil
}

// overlap returns the mountpoint of another replica that lies within dir or contains it, or "". Replicas
// must not nest, because their users can make symbolic links in them.
func (s *Store) overlap(p Place, dir string) string {
	taken := s.renamedMounts()
	for _, below := range s.cfg.Bases {
		taken = append(taken, below)
	}
	if s.cfg.Taken != nil {
		taken = append(taken, s.cfg.Taken()...)
	}
	for _, other := range s.records() {
		if other.Dataset != p.Dataset && other.Replica != p.Replica && !p.isFellow(other) {
			taken = append(taken, other.Path, other.Found)
		}
	}
	i := slices.IndexFunc(taken, func(other string) bool { return other != "" && (within(dir, other) || within(other, dir)) })
	if i < 0 {
		return ""
	}
	return taken[i]
}

// isEmpty reports whether dir is missing, or is an empty directory on which nothing is mounted.
func isEmpty(dir string) bool {
	file, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer file.Close()
	_, err = file.Readdirnames(1)
	here, _ := file.Stat()
	above, _ := os.Stat(path.Dir(dir))
	return errors.Is(err, io.EOF) && here != nil && above != nil && stat(here).Dev == stat(above).Dev
}

// untrusted returns the first directory on the way to dir through which a user other than root could
// redirect a mount, or "".
func untrusted(dir string) string {
	at, open := "/", ""
	for name := range strings.SplitSeq(dir[1:], "/") {
		at = path.Join(at, name)
		info, err := os.Lstat(at)
		if err != nil {
			return open // any user could create it in a sticky directory
		}
		writable := info.Mode().Perm()&0o022 != 0
		if !info.IsDir() || !slices.Contains([]int{0, os.Geteuid()}, int(stat(info).Uid)) || writable && info.Mode()&fs.ModeSticky == 0 {
			return at
		}
		if open = ""; writable {
			open = at
		}
	}
	return ""
}

func stat(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }
