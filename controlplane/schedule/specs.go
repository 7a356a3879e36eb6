package schedule

import (
	"fmt"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

const (
	specSnapshots      = "snapshot_support"
	specFromSnapshot   = "create_share_from_snapshot_support"
	specRevert         = "revert_to_snapshot_support"
	specMountSnapshot  = "mount_snapshot_support"
	specInheritAccess  = "snapshot_inherit_share_access_support"
	specMountPointName = "mount_point_name_support"
	specMinSize        = "provisioning:min_share_size"
	specMaxSize        = "provisioning:max_share_size"
	specMaxExtend      = "provisioning:max_share_extend_size"
	specRPO            = "tarn:rpo"
	specRateLimit      = "tarn:rate_limit"
	specKeep           = "tarn:keep"
	specSquash         = SquashKey
	specAutoFailover   = "tarn:auto_failover"
	specFsidOnLoss     = "tarn:fsid_on_loss"
	specOnIsolation    = "tarn:on_isolation"
	specQuota          = "tarn:quota"
	specAddress        = "tarn:address"
	specAddressPool    = "tarn:address_pool"
	specLockGrace      = "tarn:lock_grace"
	specReplicas       = "tarn:replicas"
	specEncryption     = EncryptionKey
	tarnScope          = "tarn:"
)

// EncryptionKey is the extra spec of encrypted shares, and the capability of pools
// that can keep and replicate them.
const EncryptionKey = "tarn:encryption"

// The extra specs that say who can use a share's root directory, and as whom.
const (
	OwnerKey  = "tarn:owner"
	GroupKey  = "tarn:group"
	ModeKey   = "tarn:mode"
	SquashKey = "tarn:squash"
)

// DefaultMode lets every client write that an access rule admits, under any user id.
const DefaultMode = 0o777

// ServersKey is the extra spec that asks for share servers.
const ServersKey = "driver_handles_share_servers"

// DefaultRPO is the lag that a type without tarn:rpo promises.
const DefaultRPO = time.Minute

// Limits of tarn:rpo.
const (
	MinRPO = time.Second
	MaxRPO = 24 * time.Hour
)

// maxSpecBytes bounds keys and values, as Manila does.
const maxSpecBytes = 255

// Specs is what a share type's extra specs mean. docs/reference/share-types.md describes each.
type Specs struct {
	DriverHandlesShareServers         bool
	ReplicationType                   tarnv1.ReplicationType
	SnapshotSupport                   bool
	CreateShareFromSnapshotSupport    bool
	RevertToSnapshotSupport           bool
	MountSnapshotSupport              bool
	SnapshotInheritShareAccessSupport bool
	MountPointNameSupport             bool
	AvailabilityZones                 []string
	MinShareSizeGiB                   int64 // 0: no limit
	MaxShareSizeGiB                   int64 // 0: no limit
	MaxShareExtendSizeGiB             int64 // 0: no limit
	RPO                               time.Duration
	RateLimitBytesPerSecond           int64 // 0: unlimited
	Keep                              KeepPolicy
	Squash                            tarnv1.Squash // root when the type does not say
	Owner, Group                      uint32        // of the root directory; root when the type does not say
	Mode                              uint32        // of the root directory
	Encryption                        bool          // at rest and, as raw streams, between hosts
	AutoFailover                      time.Duration // what an automatic failover may lose; 0: none happens
	KeepFsidOnLoss                    bool          // clients go on as if nothing was lost
}

// SpecError is the error of ParseSpecs.
type SpecError struct {
	Violations []*tarnv1.FieldViolation
}

// Error names the first violation and counts the others.
func (e *SpecError) Error() string {
	v := e.Violations[0]
	text := fmt.Sprintf("extra spec %s: %s", v.GetField(), v.GetRule())
	if n := len(e.Violations) - 1; n > 0 {
		text += fmt.Sprintf(" (and %d more)", n)
	}
	return text
}

// ValidateExtraSpecs returns every rule that a set of extra specs breaks, in the
// order of the keys; none when it is good. Fields are "extra_specs.<key>".
func ValidateExtraSpecs(specs map[string]string) []*tarnv1.FieldViolation {
	_, violations := parse(specs)
	return violations
}

// ParseSpecs reads extra specs. Its error is a *SpecError.
func ParseSpecs(specs map[string]string) (Specs, error) {
	out, violations := parse(specs)
	if len(violations) > 0 {
		return Specs{}, &SpecError{Violations: violations}
	}
	return out, nil
}

var keyPattern = regexp.MustCompile(`^[\w.\-:]{1,255}$`)

func parse(specs map[string]string) (Specs, []*tarnv1.FieldViolation) {
	out := Specs{RPO: DefaultRPO, Squash: tarnv1.Squash_SQUASH_ROOT, Mode: DefaultMode}
	var bad []*tarnv1.FieldViolation
	violate := func(key, rule string) {
		bad = append(bad, &tarnv1.FieldViolation{Field: "extra_specs." + shorten(key), Rule: rule})
	}
	if _, ok := specs[specDHSS]; !ok {
		violate(specDHSS, "is required: false, or true for shares of share networks")
	}
	readers := out.readers()
	for _, key := range sortedKeys(specs) {
		value := specs[key]
		read, known := readers[key]
		lower := strings.ToLower(key)
		_, meant := readers[lower]
		switch {
		case !keyPattern.MatchString(key):
			violate(key, "a key has 1 to 255 letters, digits, '_', '.', '-' or ':'")
		case len(value) == 0 || len(value) > maxSpecBytes:
			violate(key, "a value has 1 to 255 bytes")
		case known:
			if err := read(value); err != nil {
				violate(key, err.Error())
			}
		case meant:
			// Taken for a spec without a meaning it would do nothing, and nobody would know.
			violate(key, "is unknown; "+lower+" is meant")
		case strings.HasPrefix(lower, tarnScope):
			violate(key, "is unknown; the keys of tarn are "+strings.Join(tarnKeys(), ", "))
		}
	}
	if out.Encryption && out.CreateShareFromSnapshotSupport {
		violate(specEncryption, "excludes "+specFromSnapshot+": a clone cannot have a key of its own")
	}
	if out.AutoFailover > 0 && !mirrored(out.ReplicationType) {
		violate(specAutoFailover, "needs "+specReplicationType+" readable or dr: there is nothing else to fail over to")
	}
	if n := specs[specReplicas]; n != "" && !mirrored(out.ReplicationType) {
		violate(specReplicas, "needs "+specReplicationType+" readable or dr")
	}
	if out.AutoFailover > 0 && ServesInIsolation(specs, false) {
		violate(specAutoFailover, "excludes "+specOnIsolation+"=serve: an owner that is not heard of may still serve")
	}
	if out.MaxShareSizeGiB > 0 && out.MinShareSizeGiB > out.MaxShareSizeGiB {
		violate(specMinSize, "is larger than "+specMaxSize)
	}
	return out, bad
}

// tarnKeys are the keys of tarn's own scope.
func tarnKeys() []string {
	return []string{
		specAddress, specAddressPool, specAutoFailover, specEncryption, specFsidOnLoss, GroupKey, specKeep, specLockGrace,
		ModeKey, specOnIsolation, OwnerKey, specQuota, specRateLimit, specReplicas, specRPO, specSquash,
	}
}

func mirrored(t tarnv1.ReplicationType) bool {
	return t == tarnv1.ReplicationType_REPLICATION_TYPE_READABLE || t == tarnv1.ReplicationType_REPLICATION_TYPE_DR
}

func shorten(key string) string {
	if len(key) > 64 {
		return strings.ToValidUTF8(key[:64], "") + "..."
	}
	return strings.ToValidUTF8(key, "?")
}

// readers maps each key with a meaning to what reads it into s.
func (s *Specs) readers() map[string]func(string) error {
	return map[string]func(string) error{
		specDHSS:            boolInto(&s.DriverHandlesShareServers),
		specReplicationType: func(v string) (err error) { s.ReplicationType, err = parseReplicationType(v); return err },
		specSnapshots:       boolInto(&s.SnapshotSupport),
		specFromSnapshot:    boolInto(&s.CreateShareFromSnapshotSupport),
		specRevert:          boolInto(&s.RevertToSnapshotSupport),
		specMountSnapshot:   boolInto(&s.MountSnapshotSupport),
		specInheritAccess:   boolInto(&s.SnapshotInheritShareAccessSupport),
		specMountPointName:  boolInto(&s.MountPointNameSupport),
		specZones:           func(v string) (err error) { s.AvailabilityZones, err = parseZones(v); return err },
		specMinSize:         sizeInto(&s.MinShareSizeGiB),
		specMaxSize:         sizeInto(&s.MaxShareSizeGiB),
		specMaxExtend:       sizeInto(&s.MaxShareExtendSizeGiB),
		specRPO:             func(v string) (err error) { s.RPO, err = parseRPO(v); return err },
		specRateLimit:       func(v string) (err error) { s.RateLimitBytesPerSecond, err = parseRate(v); return err },
		specKeep:            func(v string) (err error) { s.Keep, err = ParseKeep(v); return err },
		specEncryption:      boolInto(&s.Encryption),
		specSquash:          func(v string) (err error) { s.Squash, err = parseSquash(v); return err },
		OwnerKey:            func(v string) (err error) { s.Owner, err = parseID(v); return err },
		GroupKey:            func(v string) (err error) { s.Group, err = parseID(v); return err },
		ModeKey:             func(v string) (err error) { s.Mode, err = parseMode(v); return err },
		specAutoFailover:    func(v string) (err error) { s.AutoFailover, err = parseAutoFailover(v); return err },
		specAddress:         checkAddress,
		specAddressPool:     func(string) error { return nil }, // the state knows the pools
		specLockGrace:       checkLockGrace,
		specReplicas:        checkReplicas,
		specOnIsolation:     oneOf("serve", "stop"),
		specQuota:           oneOf("size", "none"),
		specFsidOnLoss:      func(v string) (err error) { s.KeepFsidOnLoss, err = parseFsidOnLoss(v); return err },
	}
}

func sortedKeys(m map[string]string) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	return keys
}

func oneOf(values ...string) func(string) error {
	return func(v string) error {
		if !slices.Contains(values, v) {
			return fmt.Errorf("must be %s", strings.Join(values, " or "))
		}
		return nil
	}
}

// maxReplicas bounds tarn:replicas.
const maxReplicas = 16

func checkReplicas(v string) error {
	if n, err := strconv.Atoi(v); err != nil || n < 1 || n > maxReplicas {
		return fmt.Errorf("must be a whole number from 1 to %d, which includes the active replica", maxReplicas)
	}
	return nil
}

func boolInto(into *bool) func(string) error {
	return func(v string) (err error) { *into, err = parseBool(v); return err }
}

func sizeInto(into *int64) func(string) error {
	return func(v string) error {
		n, err := strconv.ParseInt(v, 10, 64)
		if err != nil || n < 1 {
			return fmt.Errorf("must be a whole number of GiB, 1 or more")
		}
		*into = n
		return nil
	}
}

// RateLimit returns tarn:rate_limit in bytes per second; 0 for no limit. An invalid value counts
// as absent.
func RateLimit(specs map[string]string) int64 {
	v, ok := specs[specRateLimit]
	if !ok {
		return 0
	}
	limit, err := parseRate(v)
	if err != nil {
		return 0
	}
	return limit
}

// Squash returns tarn:squash. Default root. An invalid value counts as absent.
func Squash(specs map[string]string) tarnv1.Squash {
	squash, err := parseSquash(specs[specSquash])
	if err != nil {
		return tarnv1.Squash_SQUASH_ROOT
	}
	return squash
}

// Root returns the owner, group and mode that extra specs want for a share's root directory. An
// invalid value counts as absent.
func Root(specs map[string]string) *tarnv1.RootDirectory {
	uid, _ := parseID(specs[OwnerKey])
	gid, _ := parseID(specs[GroupKey])
	mode, err := parseMode(specs[ModeKey])
	if err != nil {
		mode = DefaultMode
	}
	return &tarnv1.RootDirectory{Uid: uid, Gid: gid, Mode: mode}
}

// AutoFailover returns tarn:auto_failover: the largest loss with which the leader may begin a
// failover by itself. 0 means never. An invalid value counts as absent.
func AutoFailover(specs map[string]string) time.Duration {
	v, ok := specs[specAutoFailover]
	if !ok {
		return 0
	}
	age, err := parseAutoFailover(v)
	if err != nil {
		return 0
	}
	return age
}

// Encrypted tells whether a type's shares are encrypted.
func Encrypted(specs map[string]string) bool { return truth(specs[specEncryption]) }

// ServesInIsolation reports that tarn:on_isolation is serve. Without that spec it returns byDefault.
func ServesInIsolation(specs map[string]string, byDefault bool) bool {
	v := specs[specOnIsolation]
	return v == "serve" || v == "" && byDefault
}

// NoQuota reports that tarn:quota is none: the share's size is not enforced.
func NoQuota(specs map[string]string) bool { return specs[specQuota] == "none" }
