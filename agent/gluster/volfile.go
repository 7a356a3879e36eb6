package gluster

import (
	"fmt"
	"slices"
	"strings"
)

// volfile builds the configuration of a GlusterFS process: a stack of translators, from the bottom up.
type volfile struct {
	text  strings.Builder
	below []string // the translators that have none above them yet
}

// leaf adds a translator with nothing below it. Each option is a name, a space and a value.
func (v *volfile) leaf(name, kind string, options ...string) {
	v.write(name, kind, options, nil)
	v.below = append(v.below, name)
}

// stack adds a translator above all others.
func (v *volfile) stack(name, kind string, options ...string) {
	v.write(name, kind, options, v.below)
	v.below = []string{name}
}

func (v *volfile) write(name, kind string, options, below []string) {
	fmt.Fprintf(&v.text, "volume %s\n  type %s\n", name, kind)
	for _, option := range options {
		fmt.Fprintf(&v.text, "  option %s\n", option)
	}
	if len(below) > 0 {
		fmt.Fprintf(&v.text, "  subvolumes %s\n", strings.Join(below, " "))
	}
	v.text.WriteString("end-volume\n")
}

// slotName is the name of a slot in volfiles and in the attributes that record missed writes. It has the
// share's id, so that a clone ignores the records of its origin.
func slotName(share string, slot int) string { return fmt.Sprintf("%s-%d", share, slot) }

const pendingPrefix = "trusted.afr."

// brickVolfile returns the volfile of the brick. Its login protects nothing: only root reaches the
// socket, and the relay has admitted the other hosts.
func (r *replica) brickVolfile(barrier bool) string {
	var v volfile
	v.leaf("posix", "storage/posix", fmt.Sprintf("directory %q", r.brick()), "volume-id "+r.share,
		"health-check-interval 0") // the check writes to the disk
	v.stack("access-control", "features/access-control")
	v.stack("locks", "features/locks")
	// A head is told of changes to each file that it has used, as long as the file is among the brick's
	// inode-lru-limit most recent ones. See headVolfile.
	v.stack("upcall", "features/upcall", "cache-invalidation on", "cache-invalidation-timeout 315360000")
	v.stack("io-threads", "performance/io-threads")
	v.stack("barrier", "features/barrier", fmt.Sprintf("barrier %t", barrier), "barrier-timeout 10")
	v.stack("index", "features/index", fmt.Sprintf("index-base %q", r.indices()),
		"xattrop-dirty-watchlist "+pendingPrefix+"dirty", "xattrop-pending-watchlist "+pendingPrefix+r.share+"-")
	v.stack("brick", "debug/io-stats", "volume-id "+r.share, "log-level WARNING")
	v.stack("server", "protocol/server", "transport-type socket", "transport.address-family unix",
		"transport.socket.listen-path "+r.brickSocket(), "auth-path brick", "auth.login.brick.allow tarn",
		"auth.login.tarn.password "+r.share, "event-threads 2", "inode-lru-limit 65536")
	return v.text.String()
}

// mirrorVolfile returns the lower part of a client's volfile. socket gives the path for each slot.
func (r *replica) mirrorVolfile(socket func(slot int) string, quorum int, options ...string) *volfile {
	var v volfile
	for i := range slots {
		// The client has no timeout: watchSlot finds dead bricks, and can kill a head before it notices.
		v.leaf(slotName(r.share, i), "protocol/client", "transport-type socket", "transport.address-family unix",
			"transport.socket.connect-path "+socket(i), "remote-host localhost", "remote-port 1", "remote-subvolume brick",
			"username tarn", "password "+r.share, "ping-timeout 0", "event-threads 2")
	}
	v.stack("mirror", "cluster/replicate", append(options,
		"afr-pending-xattr "+strings.Join(v.below, ","), "volume-id "+r.share, "quorum-type fixed", fmt.Sprint("quorum-count ", quorum),
		"granular-entry-heal on", "use-anonymous-inode yes", "choose-local off")...)
	return &v
}

// finish completes the volfile of a client.
func (v *volfile) finish(share string) string {
	v.stack("share", "debug/io-stats", "volume-id "+share, "log-level WARNING")
	return v.text.String()
}

func selfHeal(on bool) []string {
	return []string{fmt.Sprint("data-self-heal ", on), fmt.Sprint("metadata-self-heal ", on), fmt.Sprint("entry-self-heal ", on)}
}

// eagerLocks returns the options for headOptions.eager. A write that has begun with an eager lock keeps it, but
// reads the delay of its record only when it ends (afr_changelog_post_op).
func eagerLocks(on bool) []string {
	if on {
		return []string{"eager-lock on", "post-op-delay-secs 1"}
	}
	return []string{"eager-lock off", "post-op-delay-secs 0"}
}

// headOptions are the options that change while a head runs.
type headOptions struct {
	quorum   int
	readFrom int // the slot that is preferred for reads
	// eager lets a head keep a file's lock between writes. It then acknowledges writes that an absent brick
	// misses long before it records them, so this is only for a head that has all bricks.
	eager bool
}

// headVolfile returns the volfile of a head.
//
// A head remembers for each file which bricks are up to date, and checks that again only at a lookup, when
// a connection changes, or when a brick tells it that another one has missed a write. md-cache is there
// only to ask the bricks for those messages.
func (r *replica) headVolfile(c *client, o headOptions) string {
	v := r.mirrorVolfile(c.socket, o.quorum, slices.Concat(selfHeal(false), eagerLocks(o.eager), []string{fmt.Sprint("read-subvolume-index ", o.readFrom)})...)
	v.stack("utime", "features/utime", "noatime on")
	v.stack("md-cache", "performance/md-cache", "md-cache-timeout 0", "cache-invalidation on")
	return v.finish(r.share)
}

func (r *replica) healerVolfile(c *client) string {
	return r.mirrorVolfile(c.socket, 2, append(selfHeal(true),
		"iam-self-heal-daemon yes", "self-heal-daemon on", "heal-timeout 5", "shd-max-threads 8")...).finish(r.share)
}

// localVolfile returns the volfile of a client that reaches only this replica's brick, in the slot own.
func (r *replica) localVolfile(own int) string {
	return r.mirrorVolfile(func(slot int) string {
		if slot != own {
			return r.dir + "/absent"
		}
		return r.brickSocket()
	}, 1, selfHeal(false)...).finish(r.share)
}
