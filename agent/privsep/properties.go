package privsep

import (
	"fmt"
	"slices"
	"strings"

	"tarn/zfs"
)

// natives maps the native properties that the agent may set to checks of their values. The checks keep
// a replica from becoming exported, privileged or mounted at boot. Package zfs has the separate list
// of the properties that are replicated with a share.
var natives = map[string]func(p Policy, value string) error{
	"quota": amount, "refquota": amount, "reservation": amount, "refreservation": amount, "readonly": enum("on", "off"),
	"canmount": enum("off", "noauto"), "overlay": enum("on"), "zoned": enum("off"), "setuid": enum("off"), "devices": enum("off"),
	"sharenfs": enum("off"), "sharesmb": enum("off"), "encryption": word,
	"keyformat": enum("raw"), zfs.PropVolMode: enum("none"), zfs.PropSystemdIgnore: enum("on", "off"),
	"keylocation": func(p Policy, v string) error {
		if v == "prompt" {
			return nil
		}
		return p.keyFile(v)
	},
	"mountpoint": func(p Policy, v string) error {
		if v == "none" {
			return nil
		}
		return p.mountable(v)
	},
}

func enum(values ...string) func(Policy, string) error {
	check := oneOf(values...)
	return func(_ Policy, v string) error { return check(v) }
}

func amount(_ Policy, v string) error {
	if v != "none" && (v == "" || len(v) > 20 || strings.Trim(v, "0123456789") != "") {
		return fmt.Errorf("%.80q is no number of bytes", v)
	}
	return nil
}

func word(_ Policy, v string) error {
	if v == "" || len(v) > 32 || strings.Contains(v, ",") {
		return fmt.Errorf("%.80q is no word", v)
	}
	return words(v)
}

// assignment checks one NAME=VALUE argument.
func (p Policy) assignment(text string) error {
	name, value, ok := strings.Cut(text, "=")
	if !ok {
		return fmt.Errorf("%.80q is no assignment", text)
	}
	if check, known := natives[name]; known && !slices.Contains(p.also, text) {
		if err := check(p, value); err != nil {
			return fmt.Errorf("property %s: %w", name, err)
		}
		return nil
	}
	if slices.Contains(p.also, text) || zfs.Travels(name, value) {
		return nil
	}
	return p.mark(name, value)
}

// mark accepts valid user properties with the prefix "tarn:", and the one that prevents a mount unit.
func (p Policy) mark(name, value string) error {
	if !strings.HasPrefix(name, "tarn:") && name != zfs.PropSystemdIgnore {
		return fmt.Errorf("property %.80q", name)
	}
	return zfs.ValidateUserProperty(name, value)
}
