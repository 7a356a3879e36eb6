package properties

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"net/url"
	"slices"
	"strings"

	"tarn/zfs"
)

// Mark is the user property in which a copy notes the share's values that it does not have itself,
// and which of its user properties came from the active replica.
const Mark = "tarn:properties"

// MaxUser is how many user properties of a share travel.
const MaxUser = 100

// Values are the properties of a share, by name. One that is missing is not known.
type Values = map[string]string

// note is the content of Mark.
type note struct {
	// values are overridden by the host, or could not be set.
	values Values
	// user are short hashes of names: old versions of ZFS take 1 KiB.
	user []string
}

func noteOf(own zfs.Properties) note {
	n := note{values: Values{}}
	if own[Mark].Source != zfs.SourceLocal {
		return n
	}
	query, _ := url.ParseQuery(own[Mark].Value) // the readable part is enough
	for name := range query {
		if zfs.Travels(name, query.Get(name)) {
			n.values[name] = query.Get(name)
		}
	}
	n.user = strings.FieldsFunc(query.Get("user"), func(r rune) bool { return r == '.' })
	return n
}

func (n note) String() string {
	query := url.Values{}
	for name, value := range n.values {
		query.Set(name, value)
	}
	if len(n.user) > 0 {
		query.Set("user", strings.Join(slices.Sorted(slices.Values(n.user)), "."))
	}
	return query.Encode()
}

func hash(name string) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(name))) }

// Trusted returns the values that may travel, and counts the user properties beyond MaxUser.
func Trusted(values Values) (trusted Values, beyond int) {
	trusted, users := Values{}, 0
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !zfs.Travels(name, values[name]) {
			continue
		}
		if zfs.IsUserProperty(name) {
			if users++; users > MaxUser {
				continue
			}
		}
		trusted[name] = values[name]
	}
	return trusted, max(0, users-MaxUser)
}

// Of returns the share's values by the properties of its active replica. Where the host has overridden
// a value while the replica was a copy, the share's is still the one from before.
func Of(own zfs.Properties) (values Values, beyond int) {
	values, overridden := Values{}, noteOf(own).values
	for name, p := range own {
		switch p.Source {
		case zfs.SourceLocal, zfs.SourceReceived:
			values[name] = p.Value
		case zfs.SourceInherited, zfs.SourceDefault:
			values[name] = p.Value
			if before, ok := overridden[name]; ok && zfs.ClassOf(name) == zfs.ClassStorage {
				values[name] = before
			}
		}
	}
	return Trusted(values)
}

// Local returns the properties that travel and are set on the dataset itself, with its Mark. A clone
// does not inherit them from its origin.
func Local(own zfs.Properties) Values {
	values := Values{}
	for name, p := range own {
		if (p.Source == zfs.SourceLocal || p.Source == zfs.SourceReceived) && (zfs.Travels(name, p.Value) || name == Mark) {
			values[name] = p.Value
		}
	}
	return values
}

// Initial returns the values that a new dataset below base has to be given.
func Initial(want Values, base zfs.Properties) Values {
	values := Values{}
	for name, value := range want {
		have, known := base[name]
		if (known || zfs.IsUserProperty(name)) && have.Value != value && !overrides(base, name) {
			values[name] = value
		}
	}
	return values
}

// overrides reports whether a host stores all copies in its own way: the property is set on the
// dataset above them.
func overrides(base zfs.Properties, name string) bool {
	return zfs.ClassOf(name) == zfs.ClassStorage && base[name].Source == zfs.SourceLocal
}

// Alias is a value that was set, and that ZFS shows under another name.
type Alias struct{ Name, Set, Shown string }

// Change is how a copy has to change.
type Change struct {
	Set     Values
	Inherit []string
	// Differing are the access properties that are not the share's, sorted.
	Differing []string
	// Mark is the value of Mark afterwards, if the access properties in Differing still differ.
	Mark string
	// Remark says that Mark has another value now.
	Remark bool
}

// Empty reports whether there is nothing to do.
func (c Change) Empty() bool { return len(c.Set) == 0 && len(c.Inherit) == 0 && !c.Remark }

// Plan compares a copy's own properties with the share's. base are those of the dataset above it.
// While want is nil, only the access properties that the copy has noted as differing are known.
func Plan(want Values, own, base zfs.Properties, aliases map[Alias]bool) Change {
	before := noteOf(own)
	c, after := Change{Set: Values{}}, note{values: Values{}}
	if want == nil {
		want, after.user = before.values, before.user
	} else {
		c.Inherit = dropped(want, own, before)
	}
	for name, value := range want {
		have, known := own[name]
		switch {
		case overrides(base, name):
			after.values[name] = value
			if have.Source == zfs.SourceLocal {
				c.Inherit = append(c.Inherit, name)
			}
		case zfs.IsUserProperty(name):
			after.user = append(after.user, hash(name))
			if !known || have.Value != value {
				c.Set[name] = value
			}
		case known && have.Value != value && !aliases[Alias{name, value, have.Value}]:
			c.Set[name] = value
		}
		if zfs.ClassOf(name) == zfs.ClassAccess && !equivalent(name, value, cmp.Or(have.Value, zfs.ImpliedValue(name))) {
			c.Differing, after.values[name] = append(c.Differing, name), value
		}
	}
	slices.Sort(c.Inherit)
	slices.Sort(c.Differing)
	c.Mark = after.String()
	c.Remark = c.Mark != before.String()
	return c
}

// dropped returns the user properties that came from the active replica, which no longer has them.
func dropped(want Values, own zfs.Properties, noted note) (names []string) {
	for name, p := range own {
		if _, wanted := want[name]; !wanted && p.Source == zfs.SourceLocal && zfs.IsUserProperty(name) &&
			zfs.ClassOf(name) != zfs.ClassLocal && slices.Contains(noted.user, hash(name)) {
			names = append(names, name)
		}
	}
	return names
}

// equivalent reports whether two values of an access property give the same access. xattr=on is the
// name of sa or of dir, by the version of ZFS.
func equivalent(name, a, b string) bool {
	return a == b || name == zfs.PropXattr && a != "off" && b != "off" && (a == "on" || b == "on")
}
