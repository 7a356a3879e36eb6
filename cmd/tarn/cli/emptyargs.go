package cli

import (
	"reflect"

	"github.com/alecthomas/kong"
)

// refuseEmpty rejects arguments and flags whose value is the empty string, which usually comes from an
// unset shell variable. An empty name identifies no record, and an empty filter would match all. Flags
// with the tag `empty` are exempt: they hold free text that users may clear.
func refuseEmpty(parsed *kong.Context) error {
	for _, p := range parsed.Path {
		switch {
		case p.Positional != nil && !p.Positional.Passthrough && hasEmpty(p.Positional.Target):
			return usage("%s is empty", p.Positional.Summary()).next(unsetHint)
		case p.Flag != nil && !p.Resolved && !p.Flag.Tag.Has("empty") && hasEmpty(p.Flag.Target):
			return usage("--%s is empty", p.Flag.Name).next("leave it out, or " + unsetHint)
		}
	}
	return nil
}

// hasEmpty reports whether v is an empty string, or a pointer or slice that contains one.
func hasEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.String:
		return v.Len() == 0
	case reflect.Pointer:
		return !v.IsNil() && hasEmpty(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			if hasEmpty(v.Index(i)) {
				return true
			}
		}
	}
	return false
}
