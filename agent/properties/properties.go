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

// Mark is the user property in which a copy records the share's values that it has not applied, and
// which of its user properties came from the active replica.
const Mark = "tarn:properties"

// MaxUser is the most user properties of a share that are replicated.
const MaxUser = 100

// Values maps the names of a share's properties to their values. A missing entry means unknown.
type Values = map[string]string

// note is the content of Mark.
type note struct {
	// values holds the share's values that the host overrides or that could not be set.
	values Values
	// user holds short hashes of the replicated user properties' names. Full names would not fit: old
	// versions of ZFS limit a value to 1 KiB.
	user []string
}

func noteOf(own zfs.Properties) note {
	n := note{values: Values{}}
	if own[Mark].Source != zfs.SourceLocal {
		return n
	}
	query, _ := url.ParseQuery(own[Mark].Value) // on error, use the part that could be parsed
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

// Trusted returns the values that may be replicated, and the number of user properties that it dropped
// for exceeding MaxUser.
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

// Of derives the share's values from own, the properties of its active replica. If the host overrode a
// value while the replica was a copy, or could not set it, Of returns the share's original value from Mark.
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
	maps.Copy(values, Lacked(own))
	return Trusted(values)
}

// Lacked returns the share's access properties that a copy has recorded in Mark, since it could not set them.
func Lacked(own zfs.Properties) Values {
	values := noteOf(own).values
	maps.DeleteFunc(values, func(name, _ string) bool { return zfs.ClassOf(name) != zfs.ClassAccess })
	return values
}

// MarkWithoutLacked returns the value of Mark without those properties.
func MarkWithoutLacked(own zfs.Properties) string {
	n := noteOf(own)
	for name := range Lacked(own) {
		delete(n.values, name)
	}
	return n.String()
}

// Local returns the replicated properties that are set on the dataset itself, and its Mark. A clone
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

// Initial returns the values of want that must be set explicitly on a new dataset whose parent has the
// properties base.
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

// overrides reports whether the host imposes its own value of a storage property on all copies, by
// setting it locally on the base dataset.
func overrides(base zfs.Properties, name string) bool {
	return zfs.ClassOf(name) == zfs.ClassStorage && base[name].Source == zfs.SourceLocal
}

// Alias records that ZFS shows the property Name as Shown after it was set to Set.
type Alias struct{ Name, Set, Shown string }

// Change lists the property changes that a copy needs.
type Change struct {
	Set     Values
	Inherit []string
	// Differing lists, sorted, the access properties whose values differ from the share's.
	Differing []string
	// Mark is the value of Mark afterwards, if the access properties in Differing still differ.
	Mark string
	// Remark is true if Mark has changed and must be written.
	Remark bool
}

// Empty reports whether there is nothing to do.
func (c Change) Empty() bool { return len(c.Set) == 0 && len(c.Inherit) == 0 && !c.Remark }

// Plan returns the changes that give a copy with the properties own the share's values want. base
// holds the properties of the copy's parent. If want is nil, Plan uses the values that the copy has
// recorded in Mark.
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

// equivalent reports whether two values of an access property give the same access. xattr=on means sa
// or dir, depending on the version of ZFS.
func equivalent(name, a, b string) bool {
	return a == b || name == zfs.PropXattr && a != "off" && b != "off" && (a == "on" || b == "on")
}
