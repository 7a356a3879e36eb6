package privsep

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"tarn/zfs"
)

// verb describes one subcommand of zfs or zpool: whether it changes anything, and how to check its
// arguments. Subcommands without an entry are refused.
type verb struct {
	changes bool
	check   func(p Policy, args []string) error
}

var zfsVerbs = map[string]verb{
	"version": {false, func(_ Policy, args []string) error { return checkArgs(args, nil, nothing) }},
	"list":    {false, Policy.checkList},
	"get":     {false, Policy.checkGet},
	"holds":   {false, Policy.checkHolds},
	"send":    {false, Policy.checkSend},
	"create":  {true, Policy.checkCreate},
	"clone":   {true, Policy.checkClone},
	"destroy": {true, Policy.checkDestroy},
	"rename":  {true, Policy.checkRename},
	"promote": {true, func(p Policy, args []string) error { return checkArgs(args, nil, one(p.below)) }},
	"set":     {true, Policy.checkSet},
	"inherit": {true, Policy.checkInherit},
	"mount": {true, func(p Policy, args []string) error {
		return checkArgs(args, options{"-o": checkMountOptions}, one(p.mayMount))
	}},
	"unmount": {true, func(p Policy, args []string) error {
		return checkArgs(args, options{"-f": nil}, one(p.orAdopted(p.Owned)))
	}},
	"snapshot":   {true, func(p Policy, args []string) error { return checkArgs(args, nil, each(p.snapshot)) }},
	"rollback":   {true, func(p Policy, args []string) error { return checkArgs(args, nil, one(p.ownSnapshot)) }},
	"hold":       {true, Policy.checkHold},
	"release":    {true, Policy.checkHold},
	"bookmark":   {true, Policy.checkBookmark},
	"receive":    {true, Policy.checkReceive},
	"load-key":   {true, Policy.checkLoadKey},
	"unload-key": {true, func(p Policy, args []string) error { return checkArgs(args, nil, one(p.below)) }},
}

var zpoolVerbs = map[string]verb{
	"list":    {false, Policy.checkPools},
	"get":     {false, Policy.checkPoolGet},
	"status":  {false, func(p Policy, args []string) error { return checkArgs(args, options{"-v": nil}, one(p.configured)) }},
	"sync":    {false, func(p Policy, args []string) error { return checkArgs(args, nil, one(p.configured)) }},
	"upgrade": {false, func(_ Policy, args []string) error { return checkArgs(args, options{"-v": nil}, nothing) }},
}

// options maps each allowed option of a verb to the check of its value, or to nil if it takes no
// value. Options must precede all other arguments.
type options map[string]func(value string) error

// checkArgs checks the leading options of args against known, and passes the remaining arguments to
// rest.
func checkArgs(args []string, known options, rest func([]string) error) error {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		check, ok := known[args[0]]
		switch {
		case !ok:
			return fmt.Errorf("option %.40q", args[0])
		case check == nil:
			args = args[1:]
		case len(args) < 2:
			return fmt.Errorf("option %s without a value", args[0])
		default:
			if err := check(args[1]); err != nil {
				return fmt.Errorf("option %s: %w", args[0], err)
			}
			args = args[2:]
		}
	}
	for _, a := range args {
		if strings.HasPrefix(a, "-") {
			return fmt.Errorf("argument %.40q", a)
		}
	}
	return rest(args)
}

func nothing(args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("argument %.40q", args[0])
	}
	return nil
}

func one(check func(string) error) func([]string) error {
	return func(args []string) error {
		if len(args) != 1 {
			return fmt.Errorf("%d arguments, one is needed", len(args))
		}
		return check(args[0])
	}
}

func two(first, second func(string) error) func([]string) error {
	return func(args []string) error {
		if len(args) != 2 {
			return fmt.Errorf("%d arguments, two are needed", len(args))
		}
		return errors.Join(first(args[0]), second(args[1]))
	}
}

func each(check func(string) error) func([]string) error {
	return func(args []string) error {
		if len(args) == 0 {
			return errors.New("no arguments")
		}
		for _, a := range args {
			if err := check(a); err != nil {
				return err
			}
		}
		return nil
	}
}

func oneOf(values ...string) func(string) error {
	return func(v string) error {
		if !slices.Contains(values, v) {
			return fmt.Errorf("%.80q is none of %v", v, values)
		}
		return nil
	}
}

// checkMountOptions accepts only mount options that restrict access.
func checkMountOptions(v string) error {
	return each(oneOf("ro", "nosuid", "nodev", "noexec"))(strings.Split(v, ","))
}

// words accepts a list of columns, properties or dataset types: lower-case letters, digits and a few
// separators.
func words(v string) error {
	for _, r := range v {
		if !strings.ContainsRune("abcdefghijklmnopqrstuvwxyz0123456789_,:@.+-", r) {
			return fmt.Errorf("%.80q holds %q", v, r)
		}
	}
	return nil
}

func (p Policy) checkList(args []string) error {
	return checkArgs(args, options{"-H": nil, "-Hp": nil, "-r": nil, "-d": oneOf("1"), "-t": words, "-o": words}, each(p.visible))
}

func (p Policy) checkGet(args []string) error {
	return checkArgs(args, options{"-H": nil, "-Hp": nil, "-r": nil, "-d": oneOf("1"), "-t": words, "-o": words}, func(args []string) error {
		if len(args) < 2 {
			return errors.New("properties and names are needed")
		}
		return errors.Join(words(args[0]), each(p.visible)(args[1:]))
	})
}

// probed is the snapshot name with which the engine tests whether zfs supports the holds command. It
// is allowed although its pool is not configured.
const probed = "tarn-probe@none"

func (p Policy) checkHolds(args []string) error {
	return checkArgs(args, options{"-H": nil, "-Hp": nil}, one(func(name string) error {
		if name == probed {
			return nil
		}
		return p.snapshot(name)
	}))
}

func (p Policy) checkSend(args []string) error {
	base := func(name string) error {
		if p.snapshot(name) == nil {
			return nil
		}
		return p.bookmark(name)
	}
	token := func(t string) error {
		info, err := zfs.ParseToken(t)
		if err != nil {
			return err
		}
		return p.snapshot(info.ToName)
	}
	known := options{"-nP": nil, "-c": nil, "-e": nil, "-L": nil, "-w": nil, "-i": base, "-t": token}
	return checkArgs(args, known, func(rest []string) error {
		if slices.Contains(args, "-t") {
			return nothing(rest)
		}
		return one(p.snapshot)(rest)
	})
}

func (p Policy) checkCreate(args []string) error {
	return checkArgs(args, options{"-o": p.assignment}, one(func(dataset string) error {
		return errors.Join(p.is(kindBase, kindDir, kindReplica)(dataset), p.checkMountpoints(dataset, args), p.checkNotMounted(dataset, args),
			p.checkBaseProperties(dataset, args), p.checkHarmless(dataset, args))
	}))
}

func (p Policy) checkClone(args []string) error {
	return checkArgs(args, options{"-o": p.assignment}, two(p.ownSnapshot, func(dataset string) error {
		return errors.Join(p.is(kindReplica, kindKept)(dataset), p.checkMountpoints(dataset, args), p.checkNotMounted(dataset, args), p.checkHarmless(dataset, args))
	}))
}

// checkDestroy allows one filesystem, one bookmark, or snapshots of one filesystem.
func (p Policy) checkDestroy(args []string) error {
	return checkArgs(args, options{"-nvp": nil}, one(func(name string) error {
		if strings.Contains(name, "#") {
			return p.bookmark(name)
		}
		dataset, list, snapshots := strings.Cut(name, "@")
		if !snapshots {
			return p.below(dataset)
		}
		for s := range strings.SplitSeq(list, ",") {
			if err := p.snapshot(dataset + "@" + s); err != nil {
				return err
			}
		}
		return nil
	}))
}

func (p Policy) checkRename(args []string) error {
	return checkArgs(args, nil, func(args []string) error {
		if len(args) == 2 && strings.Contains(args[0], "@") {
			from, _, _ := strings.Cut(args[0], "@")
			if to, _, _ := strings.Cut(args[1], "@"); from != to {
				return errors.New("a snapshot stays with its dataset")
			}
			return two(p.snapshot, p.snapshot)(args)
		}
		if len(args) == 2 && p.adopted(args[1]) && !p.inPlace(args[1]) {
			return p.is(kindReplica)(args[0])
		}
		return two(p.orAdopted(p.below), p.is(kindReplica, kindKept))(args)
	})
}

func (p Policy) checkSet(args []string) error {
	return checkArgs(args, nil, func(args []string) error {
		if len(args) < 2 {
			return errors.New("properties and a dataset are needed")
		}
		dataset := args[len(args)-1]
		if p.Places.IsSource(dataset) {
			return each(markOfSource)(args[:len(args)-1])
		}
		changes := slices.DeleteFunc(slices.Clone(args[:len(args)-1]), func(a string) bool { return slices.Contains(p.originals(dataset), a) })
		// A replica that tarn created is given back in place, and is then mounted at boot like any
		// dataset.
		if len(changes) == 0 || slices.Equal(changes, []string{"canmount=on"}) && p.kind(dataset) == kindReplica {
			return nil
		}
		return errors.Join(each(p.assignment)(changes), p.orAdopted(p.Owned)(dataset), p.checkMountpoints(dataset, changes))
	})
}

func (p Policy) checkInherit(args []string) error {
	return checkArgs(args, nil, func(args []string) error {
		// The engine forces a pool to sync by inheriting a property that is not set.
		if len(args) == 2 && args[0] == "tarn:sync" && p.configured(args[1]) == nil {
			return nil
		}
		if len(args) != 2 {
			return fmt.Errorf("%d arguments, two are needed", len(args))
		}
		if p.Places.IsSource(args[1]) {
			return markOfSource(args[0] + "=")
		}
		if args[0] == zfs.PropVolMode {
			return errors.New("a volume gets no device")
		}
		if (args[0] == "readonly" || args[0] == "mountpoint") && p.adopted(args[1]) {
			return nil
		}
		if slices.Contains(p.originals(args[1]), args[0]+inheritedValue) {
			return nil
		}
		if p.inPlace(args[1]) && (slices.Contains(harmless, args[0]+"=off") || args[0] == "mountpoint") {
			return fmt.Errorf("dataset %s did not inherit %s before", args[1], args[0])
		}
		if _, known := natives[args[0]]; known || zfs.ClassOf(args[0]) != zfs.ClassLocal {
			// Not on the base itself: its properties keep all datasets below it harmless.
			return p.below(args[1])
		}
		return errors.Join(p.mark(args[0], ""), p.orAdopted(p.Owned)(args[1]))
	})
}

func (p Policy) checkHold(args []string) error {
	return checkArgs(args, nil, func(args []string) error {
		if len(args) < 2 {
			return errors.New("a tag and snapshots are needed")
		}
		return errors.Join(zfs.ValidateComponent(args[0]), each(p.snapshot)(args[1:]))
	})
}

func (p Policy) checkBookmark(args []string) error {
	return checkArgs(args, nil, two(p.snapshot, p.bookmark))
}

// checkReceive allows receiving without mounting (-u), or discarding a partial receive (-A).
func (p Policy) checkReceive(args []string) error {
	if len(args) > 0 && args[0] == "-A" {
		return checkArgs(args, options{"-A": nil}, one(p.below))
	}
	if len(args) == 0 || args[0] != "-u" {
		return errors.New("what arrives is not mounted: -u comes first")
	}
	return checkArgs(args, options{"-u": nil, "-s": nil, "-o": p.assignment}, one(func(name string) error {
		dataset, _, _ := strings.Cut(name, "@")
		return errors.Join(p.ownSnapshot(name), p.is(kindReplica, kindKept)(dataset), p.checkMountpoints(dataset, args))
	}))
}

// checkLoadKey also accepts the dataset's own keylocation. Only root can have set one outside of KeyDir.
func (p Policy) checkLoadKey(args []string) error {
	return checkArgs(args, options{"-L": p.keyFile, "-n": nil}, one(p.below))
}

// keyFile accepts a file:// URL of a file directly in KeyDir.
func (p Policy) keyFile(url string) error {
	file, ok := strings.CutPrefix(url, "file://")
	if !ok || p.KeyDir == "" || filepath.Clean(file) != file || filepath.Dir(file) != filepath.Clean(p.KeyDir) {
		return fmt.Errorf("%.300q is no file in the directory of keys", url)
	}
	return zfs.ValidateComponent(filepath.Base(file))
}

func (p Policy) configured(pool string) error {
	if _, ok := p.pool(pool); !ok {
		return fmt.Errorf("pool %.80q is not configured", pool)
	}
	return nil
}

func (p Policy) checkPools(args []string) error {
	return checkArgs(args, options{"-H": nil, "-Hp": nil, "-o": words}, func(args []string) error {
		if len(args) == 0 {
			return nil
		}
		return each(p.configured)(args)
	})
}

func (p Policy) checkPoolGet(args []string) error {
	return checkArgs(args, options{"-H": nil, "-Hp": nil, "-o": words}, func(args []string) error {
		if len(args) < 2 {
			return errors.New("properties and pools are needed")
		}
		return errors.Join(words(args[0]), each(p.configured)(args[1:]))
	})
}
