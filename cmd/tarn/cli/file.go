package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/local"
	"tarn/cmd/tarn/past"
	"tarn/zfs"
)

type fileCmd struct {
	History fileHistory `cmd:"" help:"List the versions of a file, or the deleted and changed entries of a directory."`
	Restore fileRestore `cmd:"" help:"Bring back an earlier version of a file or a directory."`
	Device  fileDevice  `cmd:"" help:"As root, give a state of a volume a device."`
}

type fileDevice struct {
	Volume string `arg:"" help:"Full name of a volume on this machine, or of the source of a copy here."`
	At     moment `help:"Take the state of this time: ${times}. Defaults to the newest." placeholder:"TIME"`
	consistentFlag
}

func (c *fileDevice) Run(ctx context.Context, a *app) error {
	c.warnIfNamed(a.App, c.At)
	clone, state, err := past.CloneVolume(ctx, c.Volume, c.At.name, c.At.orNow(), c.Consistent)
	if err != nil {
		return err
	}
	a.PrintResult(zfs.VolumeDevice(clone), "%s has the state of %s", zfs.VolumeDevice(clone), stateText(state.Name, state.Creation))
	fmt.Fprintf(a.stderr, "it is a clone, which takes all writes and keeps the state from being pruned. To remove it: zfs destroy %s\n", clone)
	return nil
}

type fileHistory struct {
	Path string `arg:"" help:"Path of the file or directory, which may be deleted."`
}

// listedVersion is a version of a file, or a changed entry of a directory, in the output for programs.
type listedVersion struct {
	Name string `json:"name,omitempty"`
	// State and Time are those of a state that has this version.
	State    string    `json:"state"`
	Time     time.Time `json:"time,omitzero"`
	Dir      bool      `json:"directory"`
	Size     int64     `json:"size"`
	Modified time.Time `json:"modified"`
	Present  bool      `json:"present"`
	Deleted  bool      `json:"deleted"`
}

func listed(v past.Version, s *past.State) listedVersion {
	return listedVersion{State: s.Name, Time: s.Time, Dir: v.Dir, Size: v.Size, Modified: v.Modified, Present: v.Present, Deleted: v.Deleted}
}

func (c *fileHistory) Run(ctx context.Context, a *app) error {
	return a.withStates(ctx, c.Path, func(t *past.Tree, endProgress func()) error {
		rows, isDir, err := historyOf(ctx, t)
		if endProgress(); err != nil {
			return err
		}
		if err := a.printVersions(t, rows, isDir); err != nil || !a.ForPeople() {
			return err
		}
		to := ""
		if !t.Live() {
			to = " --to DIRECTORY"
		} else if !isDir && !rows[len(rows)-1].Deleted {
			to = " --overwrite"
		}
		switch {
		case len(rows) == 0:
			fmt.Fprintln(a.stderr, "no entry of this directory was deleted or changed")
		case isDir:
			fmt.Fprintf(a.stderr, "to get one back: tarn file restore %s/NAME%s\n", fileWord(t.Path), to)
		case len(rows) > 1 || !rows[0].Present || !t.Live():
			fmt.Fprintf(a.stderr, "to get one back: tarn file restore %s --at TIME%s\n", fileWord(t.Path), to)
		}
		return nil
	})
}

// historyOf returns the versions of a file, or the changes of a directory.
func historyOf(ctx context.Context, t *past.Tree) (rows []listedVersion, isDir bool, err error) {
	rows = []listedVersion{}
	versions, err := t.Versions(ctx)
	if isDir = t.IsDir(versions); err != nil || len(versions) == 0 && !isDir {
		return nil, false, cmp.Or(err, t.NeverThere())
	}
	if !isDir {
		for _, v := range versions {
			rows = append(rows, listed(v, v.First))
		}
		return rows, false, nil
	}
	changes, err := t.Changes(ctx)
	for _, change := range changes {
		row := listed(change.Version, change.Last)
		row.Name = change.Name
		rows = append(rows, row)
	}
	return rows, true, err
}

func (a *app) printVersions(t *past.Tree, rows []listedVersion, isDir bool) error {
	if a.Output != "table" {
		return a.PrintMachine(a.stdout, rows)
	}
	w := tabwriter.NewWriter(a.stdout, 0, 0, 2, ' ', 0)
	if !a.Quiet && len(rows) > 0 {
		fmt.Fprintln(w, "TIME\tSIZE\tMODIFIED\tNOW"+map[bool]string{true: "\tNAME"}[isDir])
	}
	for _, v := range rows {
		cells := []string{stateText(v.State, v.Time), bytesText(v.Size), v.Modified.Local().Format(time.DateTime), v.fate(t.Live())}
		if v.Dir {
			cells[1] = "directory"
		}
		if isDir {
			cells = append(cells, fileWord(v.Name))
		}
		if a.Quiet {
			cells = []string{cmp.Or(map[bool]string{true: fileWord(v.Name)}[isDir], v.State)}
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	return w.Flush()
}

// fate says whether a version is the present one, or was replaced or deleted.
func (v listedVersion) fate(live bool) string {
	switch {
	case v.Deleted:
		return "deleted"
	case v.Present && live:
		return "current"
	case v.Present:
		return "newest"
	}
	return "changed"
}

// stateText names a state in a form that is valid as a TIME argument.
func stateText(name string, at time.Time) string {
	if at.IsZero() {
		return name
	}
	return command.LocalTime(at)
}

type fileRestore struct {
	Path      string `arg:"" help:"Path of the file or directory, which may be deleted."`
	At        moment `help:"Take the version of this time: ${times}. Defaults to the newest earlier version." placeholder:"TIME"`
	To        string `help:"Write it to this path, or into this directory. Defaults to its own place." placeholder:"PATH"`
	Overwrite bool   `help:"Replace existing files that differ. Without it, an existing directory gets only the entries that it lacks."`
	consistentFlag
}

func (c *fileRestore) Run(ctx context.Context, a *app) error {
	c.warnIfNamed(a.App, c.At)
	return a.withStates(ctx, c.Path, func(t *past.Tree, endProgress func()) error {
		m, err := c.moment(ctx, t)
		if err != nil {
			return err
		}
		done, err := t.Restore(ctx, m, c.To, c.Overwrite)
		if endProgress(); err != nil {
			return err
		}
		when := cmp.Or(c.At.name, stateText(m.Name, cmp.Or(done.AsOf, m.Time)))
		for _, dir := range slices.Sorted(maps.Keys(done.States)) {
			if s := done.States[dir]; len(done.States) == 1 && s.Aside.IsZero() {
				when = stateText(s.Name, s.Time)
			} else if !a.Quiet {
				fmt.Fprintf(a.stderr, "  %s  %s\n", stateText(s.Name, s.Time), fileWord(dir)+asideText(!s.Aside.IsZero()))
			}
		}
		if !t.Live() && done.Files > 0 {
			defer fmt.Fprintln(a.stderr, "the files are from a copy; `rsync -aHAXS` takes them to another host with their attributes")
		}
		return c.report(a, t, done, when)
	})
}

func (c *fileRestore) moment(ctx context.Context, t *past.Tree) (past.Moment, error) {
	if c.Consistent && c.At.name == "" {
		return t.Marked(c.At.orNow())
	}
	if c.At.given() {
		return t.At(c.At.name, c.At.AsTime())
	}
	if c.Overwrite && c.To == "" && t.HasDir() {
		return past.Moment{}, usage("--overwrite of a directory needs --at").next("`tarn file history %s` shows when its entries changed", fileWord(t.Path))
	}
	m, err := t.Earlier(ctx, c.To == "")
	if errors.Is(err, past.ErrUnchanged) && c.To == "" {
		return m, fail(exitNotFound, "%w of %s", err, fileWord(t.Path)).next("--at TIME brings back all that is missing since then, also further below")
	}
	if errors.Is(err, past.ErrUnchanged) {
		return m, nil
	}
	return m, err
}

func (c *fileRestore) report(a *app, t *past.Tree, done past.Result, when string) error {
	target, again := fileWord(done.Target), "tarn file restore "+fileWord(t.Path)+" --at "+shellWord(when)
	switch {
	case done.Files == 0 && len(done.Kept) == 1 && done.Kept[0] == done.Target:
		return fail(exitRefused, "%s exists, and was left as it is", target).
			next("to keep both: %s --to %s\n      to replace it: %[1]s%[3]s --overwrite", again, fileWord(done.Target+".restored"), c.toFlag())
	case done.Files == 0 && len(done.Kept)+len(done.Unread) == 0:
		a.PrintResult(done.Target, "%s is as it was at %s; nothing was changed", target, when)
	case done.Dir:
		a.PrintResult(done.Target, "restored %s as of %s: %s, %s", target, when, command.Plural(int(done.Files), "item"), bytesText(done.Bytes))
	default:
		a.PrintResult(done.Target, "restored %s as of %s: %s", target, when, bytesText(done.Bytes))
	}
	if done.Dir && done.Files == 1 && done.Bytes == 0 {
		fmt.Fprintln(a.stderr, "the directory was empty. If it was a dataset of its own, `tarn recover` brings that back from a copy")
	}
	if len(done.Excluded) > 0 {
		fmt.Fprintf(a.stderr, "excluded from the tree, and so without states: %s\n", command.SomeOf(done.Excluded))
	}
	if len(done.Stripped) > 0 {
		fmt.Fprintf(a.stderr, "you may not set the owner, ACL or attributes of %s\n", command.SomeOf(done.Stripped))
	}
	if len(done.Kept) > 0 {
		fmt.Fprintf(a.stderr, "left as they are, although they differ: %s\nto replace such files: %s --overwrite\n", command.SomeOf(done.Kept), again+c.toFlag())
	}
	return skipped(a, done)
}

func (c *fileRestore) toFlag() string {
	if c.To == "" {
		return ""
	}
	return " --to " + fileWord(c.To)
}

// skipped names the entries that could not be restored, and returns an error if there are any.
func skipped(a *app, done past.Result) error {
	const shown = 20
	for _, err := range done.Unread[:min(len(done.Unread), shown)] {
		fmt.Fprintln(a.stderr, command.Printable(err.Error()))
	}
	if len(done.Unread) > 0 {
		return fail(exitFailure, "not restored: %s", command.Plural(len(done.Unread), "item")).next("`tarn file restore` of one of them says more; root on the server may read all")
	}
	return nil
}

// withStates calls do with the states of a path, and shows progress until do ends that or returns.
func (a *app) withStates(ctx context.Context, path string, do func(t *past.Tree, endProgress func()) error) error {
	homes, unread := local.ReadHomes(ctx)
	t, err := past.Open(ctx, path, homes.ByDataset())
	if err != nil {
		return cmp.Or(local.CheckKnown(unread, []string{path}), past.Explain(err))
	}
	if err := cmp.Or(local.CheckKnown(unread, t.CopyDirs()), homes.CheckUnique(t.CopyDirs())); err != nil {
		return cmp.Or(err, t.Close())
	}
	endProgress := a.showWork(t)
	err = do(t, endProgress)
	endProgress()
	if errors.Is(err, past.ErrNoState) || errors.Is(err, past.ErrUnchanged) {
		err = a.nameOtherHosts(ctx, t, err)
	}
	return cmp.Or(past.Explain(err), t.Close())
}

// showWork shows how many states, entries and bytes were read, from the second second on.
func (a *app) showWork(t *past.Tree) (end func()) {
	stop, m := make(chan struct{}), newMeter(a, fileWord(t.Path))
	var showing sync.WaitGroup
	showing.Go(func() {
		defer m.end()
		for tick := time.Tick(map[bool]time.Duration{true: time.Second, false: waitEvery}[m.tty]); ; {
			select {
			case <-stop:
				return
			case <-tick:
				p := &t.Progress
				m.show(progress{text: fmt.Sprintf("%s read, %s, %s", command.Plural(int(p.States.Load()), "state"), command.Plural(int(p.Files.Load()), "item"), bytesText(p.Bytes.Load())), fraction: -1})
			}
		}
	})
	return sync.OnceFunc(func() {
		close(stop)
		showing.Wait()
	})
}

// nameOtherHosts adds to the error about a missing state which hosts have older ones, if the cluster tells.
func (a *app) nameOtherHosts(ctx context.Context, t *past.Tree, missing error) error {
	hint := "a copy may keep older states: on a server, `tarn history SHARE` names its host, on which root can run this command"
	ctx, cancel := context.WithTimeout(ctx, command.LeaderPatience)
	defer cancel()
	if _, err := a.client(); err == nil {
		s, err := a.shareAt(ctx, t.Top())
		if err == nil {
			s, err = a.share(ctx, s.GetId())
		}
		if err == nil {
			hint = ""
		}
		there := map[bool]string{true: fileWord(t.Path), false: "PATH, with the mountpoint of its copy"}[s.GetPath() != ""]
		for _, h := range s.GetHistories() {
			if since := h.GetExtent().GetSince(); since != nil && since.AsTime().Before(t.Oldest()) {
				hint = fmt.Sprintf("%s has states back to %s. There, as root: tarn file history %s", placeOf(h.GetHost(), h.GetAvailabilityZone()), stampText(since), there)
			}
		}
	}
	hints := strings.TrimSpace(a.nextStep(missing) + "\n      " + hint)
	return fail(exitNotFound, "%w", missing).next("%s", cmp.Or(hints, "`tarn file history "+fileWord(t.Path)+"` lists its versions"))
}
