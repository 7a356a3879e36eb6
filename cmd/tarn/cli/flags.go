package cli

import (
	"reflect"
	"slices"

	"github.com/alecthomas/kong"
)

// checkFlags refuses flags that contradict each other, and warns of those that have no effect.
func (a *app) checkFlags(args []string) error {
	seen := map[*kong.Flag]bool{}
	for _, flag := range a.givenFlags() {
		if seen[flag] && !flag.IsCumulative() && a.hasTwoValues(flag, args) {
			return usage("--%s is given twice, with different values", flag.Name).next("give one of them")
		}
		if flag.Tag.Has("audit") && a.Because != "" && a.Because != flag.Target.String() {
			return usage("the reason is given twice, by --because and by --reason").next("give one of them")
		}
		seen[flag] = true
		if other := flag.Tag.Get("with"); other != "" && !a.isOn(other) {
			a.warnOfUnused(flag.Name, "--"+other)
		}
	}
	return nil
}

// givenFlags returns the flags of the command line in their order, without those from the environment.
func (a *app) givenFlags() (flags []*kong.Flag) {
	for _, p := range a.parsed.Path {
		if p.Flag != nil && !p.Resolved {
			flags = append(flags, p.Flag)
		}
	}
	return flags
}

// given reports whether the command line has the flag with this name.
func (a *app) given(name string) bool {
	return slices.ContainsFunc(a.givenFlags(), func(f *kong.Flag) bool { return f.Name == name })
}

// isOn reports whether the command's flag with this name has a value, which may be its default.
func (a *app) isOn(name string) bool {
	return slices.ContainsFunc(a.parsed.Flags(), func(f *kong.Flag) bool { return f.Name == name && !f.Target.IsZero() })
}

// warnOfUnused warns if a flag was given that only matters with another one, which the caller knows to be absent. It
// is no error, since the command still does all that it was asked for.
func (a *app) warnOfUnused(name, needs string) {
	if a.given(name) {
		a.Warn("--" + name + " has no effect without " + needs)
	}
}

// hasTwoValues reports whether the occurrences of a flag differ. The parser keeps only the last value, so this
// parses the command line up to each later occurrence.
func (a *app) hasTwoValues(flag *kong.Flag, args []string) bool {
	var before *kong.Context
	for end := range len(args) + 1 {
		now, err := kong.Trace(a.parser, args[:end])
		if err != nil {
			return true
		}
		repeated := before != nil && occurrences(before, flag) > 0 && occurrences(now, flag) > occurrences(before, flag)
		if repeated && !reflect.DeepEqual(before.FlagValue(flag), a.parsed.FlagValue(flag)) {
			return true
		}
		before = now
	}
	return false
}

func occurrences(parsed *kong.Context, flag *kong.Flag) (n int) {
	for _, p := range parsed.Path {
		if p.Flag == flag {
			n++
		}
	}
	return n
}
