package zfs

import (
	"context"
	"regexp"
	"time"
)

// Integrity is the summary of zpool status about whether a pool's data can be read.
type Integrity struct {
	// DataErrors means that some data cannot be read. Damage may be unable to name them.
	DataErrors bool
	// ChecksumErrors means that a device has returned wrong data.
	ChecksumErrors bool
	// CleanScrub is the end of the last scan if that was a scrub without errors, and otherwise zero.
	CleanScrub time.Time
}

// Integrity runs zpool status without -v. With it, OpenZFS prints no errors at all if one is in a locked dataset.
func (h *Host) Integrity(ctx context.Context, pool string) (Integrity, error) {
	if err := h.allow(ctx, "status", pool); err != nil {
		return Integrity{}, err
	}
	out, err := h.output(ctx, invocation{op: "status", object: pool, pool: true, args: []string{"status", pool}})
	return ParseIntegrity(string(out)), err
}

var (
	dataErrors     = regexp.MustCompile(`(?m)^errors: [1-9]`)
	checksumErrors = regexp.MustCompile(`(?m)^\t.* [A-Z]+ +\d\S* +\d\S* +[1-9]`)
	cleanScrub     = regexp.MustCompile(`(?m): (?:thorough )?scrub (?:repaired|completed) .* with 0 errors on (.*)$`)
)

// ParseIntegrity reads the output of zpool status, whose times are in UTC.
func ParseIntegrity(status string) Integrity {
	i := Integrity{DataErrors: dataErrors.MatchString(status), ChecksumErrors: checksumErrors.MatchString(status)}
	if m := cleanScrub.FindStringSubmatch(status); m != nil {
		i.CleanScrub, _ = time.Parse(time.ANSIC, m[1]) // another format counts as no scrub
	}
	return i
}
