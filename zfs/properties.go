package zfs

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// PropertyClass says whether and why a property is replicated from a share's active replica to its
// copies.
type PropertyClass int

// Classes of properties. docs/operate/storage.md has the table.
const (
	// ClassLocal properties belong to one host and are never replicated.
	ClassLocal PropertyClass = iota
	// ClassAccess properties decide who may use the files.
	ClassAccess
	// ClassBehaviour properties change how the file system behaves for its users.
	ClassBehaviour
	// ClassStorage properties decide only how a pool stores the data. A host may override them.
	ClassStorage
)

// Names of properties that code treats specially.
const (
	PropACLType = "acltype"
	PropXattr   = "xattr"
	PropSetuid  = "setuid"
	PropDevices = "devices"
	// PropShareNFS and PropShareSMB make ZFS itself export a mounted dataset. Not every engine has them.
	PropShareNFS = "sharenfs"
	PropShareSMB = "sharesmb"
)

// propertyRule holds the class of a native property and the values that may be replicated. Values from
// another host are untrusted, so only listed ones are accepted.
type propertyRule struct {
	class  PropertyClass
	values *regexp.Regexp
	// implied is the value that describes the behaviour of an engine without this access property.
	implied string
}

func anyOf(values string) *regexp.Regexp { return regexp.MustCompile(`^(` + values + `)$`) }

var travelling = map[string]propertyRule{
	PropACLType:  {ClassAccess, anyOf(`off|posix|nfsv4`), "off"},
	"aclmode":    {ClassAccess, anyOf(`discard|groupmask|passthrough|restricted`), "discard"},
	"aclinherit": {ClassAccess, anyOf(`discard|noallow|restricted|passthrough|passthrough-x`), "restricted"},
	PropXattr:    {ClassAccess, anyOf(`on|off|sa|dir`), "on"},
	"exec":       {ClassAccess, anyOf(`on|off`), "on"},

	PropATime:      {class: ClassBehaviour, values: anyOf(`on|off`)},
	"relatime":     {class: ClassBehaviour, values: anyOf(`on|off`)},
	"longname":     {class: ClassBehaviour, values: anyOf(`on|off`)},
	"nbmand":       {class: ClassBehaviour, values: anyOf(`on|off`)},
	"snapdir":      {class: ClassBehaviour, values: anyOf(`hidden|visible|disabled`)},
	"sync":         {class: ClassBehaviour, values: anyOf(`standard|always|disabled`)},
	"direct":       {class: ClassBehaviour, values: anyOf(`standard|always|disabled`)},
	PropRecordSize: {class: ClassBehaviour, values: anyOf(`[1-9][0-9]{2,7}`)},
	"dnodesize":    {class: ClassBehaviour, values: anyOf(`legacy|auto|(1|2|4|8|16)k`)},

	"compression":        {class: ClassStorage, values: anyOf(`on|off|lzjb|zle|lz4|gzip(-[1-9])?|zstd(-fast)?(-[0-9]{1,4})?`)},
	"checksum":           {class: ClassStorage, values: anyOf(`on|fletcher2|fletcher4|sha256|sha512|skein|edonr|blake3`)},
	"copies":             {class: ClassStorage, values: anyOf(`[123]`)},
	"redundant_metadata": {class: ClassStorage, values: anyOf(`all|most|some|none`)},
	"logbias":            {class: ClassStorage, values: anyOf(`latency|throughput`)},
	"primarycache":       {class: ClassStorage, values: anyOf(`all|none|metadata`)},
	"secondarycache":     {class: ClassStorage, values: anyOf(`all|none|metadata`)},
	"prefetch":           {class: ClassStorage, values: anyOf(`all|none|metadata`)},
}

// PropSystemdIgnore, if on, keeps zfs-mount-generator(8) from making a mount unit for a dataset.
const PropSystemdIgnore = "org.openzfs.systemd:ignore"

// steeringPrefixes are name prefixes of user properties that configure a tool on one host. They are
// not replicated.
var steeringPrefixes = []string{
	"tarn:", "com.sun:auto-snapshot", "org.openzfs.systemd:", "autobackup:", "syncoid:", "sanoid:", "pyznap:", "zrepl:",
	"org.znapzend:", "org.zfsbootmenu:", "com.ubuntu.zsys:", "org.debian:", "org.freebsd:",
}

// PropRecorded is the user property in which the copy of a backup describes its source. It is replicated, although it is
// one of tarn's.
const PropRecorded = "tarn:recorded"

// PropBarrier is the user property in which a copy notes the directory that keeps accounts away from the active replica.
// It is replicated, too.
const PropBarrier = "tarn:barrier"

// PropEnclosure is the user property in which an active replica notes that directory, also if it is the agent's base or
// lies in another member. A recovery to another place needs it. It is replicated, too.
const PropEnclosure = "tarn:enclosure"

// copiedMarks are the properties of tarn that are replicated.
var copiedMarks = []string{PropRecorded, PropBarrier, PropEnclosure}

// recorded are the native properties that PropRecorded may have.
var recorded = []string{
	PropMountpoint, PropCanMount, PropReadOnly, PropOverlay, PropSetuid, PropDevices, PropShareNFS, PropShareSMB, PropQuota, PropRefQuota,
	"reservation", "refreservation", PropVolMode, "snapdev", "dedup", "special_small_blocks", PropKeyLocation,
}

// IsRecorded reports whether a backup records this value of a property, because its copies do not get it.
func IsRecorded(name, value string) bool {
	if IsUserProperty(name) {
		return ClassOf(name) == ClassLocal && !strings.HasPrefix(name, "tarn:") && ValidateUserProperty(name, value) == nil
	}
	return slices.Contains(recorded, name) && value != "" && !strings.ContainsFunc(value, unicode.IsControl)
}

// IsUserProperty reports whether a name is that of a user property.
func IsUserProperty(name string) bool { return strings.Contains(name, ":") }

// ClassOf returns the class of a native or a user property.
func ClassOf(name string) PropertyClass {
	if !IsUserProperty(name) {
		return travelling[name].class
	}
	steers := slices.ContainsFunc(steeringPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	if steers && !slices.Contains(copiedMarks, name) {
		return ClassLocal
	}
	return ClassBehaviour
}

// Travels reports whether a copy may be given this value of a property.
func Travels(name, value string) bool {
	switch {
	case ClassOf(name) == ClassLocal:
		return false
	case IsUserProperty(name):
		return ValidateUserProperty(name, value) == nil
	}
	return travelling[name].values.MatchString(value)
}

// ImpliedValue returns the value that describes the behaviour of an engine that lacks the named access
// property.
func ImpliedValue(name string) string { return travelling[name].implied }

// Properties are the effective native and user properties of a dataset, by name.
type Properties map[string]Property

// AllProperties returns the properties of root, and with below those of all datasets below
// it, by dataset. It takes one process, two on zfs-fuse.
func (h *Host) AllProperties(ctx context.Context, root string, below bool) (map[string]Properties, error) {
	return h.allProperties(ctx, scope{roots: []string{root}, below: below}, "all")
}

// PropertiesOf is AllProperties for several roots of one pool, and all below them. It leaves out those that are missing.
// If properties are named, it lists only those.
func (h *Host) PropertiesOf(ctx context.Context, roots []string, properties ...string) (map[string]Properties, error) {
	return h.allProperties(ctx, scope{roots: roots, below: true, optional: true}, cmp.Or(strings.Join(properties, ","), "all"))
}

func (h *Host) allProperties(ctx context.Context, s scope, names string) (_ map[string]Properties, err error) {
	defer h.cfg.Meter.Time(&ctx, "properties", &err)()
	records, err := h.records(ctx, s, []string{names})
	if err != nil {
		return nil, err
	}
	all := map[string]Properties{}
	for _, r := range records {
		if all[r.name] == nil {
			all[r.name] = Properties{}
		}
		all[r.name][r.property] = Property{r.value, r.source}
	}
	return all, nil
}

// Exports returns those of sharenfs and sharesmb by which ZFS itself exports the dataset. inherited reports that none
// of them is set on the dataset itself.
func (p Properties) Exports() (names []string, inherited bool) {
	inherited = true
	for _, name := range []string{PropShareNFS, PropShareSMB} {
		if v := p[name]; v.Value != "" && v.Value != "off" && v.Value != "-" {
			names, inherited = append(names, name), inherited && v.Source == SourceInherited
		}
	}
	return names, inherited
}
