package binds

import "strings"

// facts are all that a decision depends on, besides the record.
type facts struct {
	view
	boot  string
	event Event
	// concerns reports whether the event is about a replica.
	concerns func(replica string) bool
}

// is reports whether the event is of a kind, and about a replica.
func (f facts) is(event Event, replica string) bool {
	return f.event == event && replica != "" && f.concerns(replica)
}

// isWanted is the rule of this package.
func isWanted(b Bind, boot string) bool { return b.InFstab || b.Away && b.Boot == boot }

// revise returns the next record. That has the wanted bind mounts, and notes of others for as long as they are mounted.
func (f facts) revise(known record) record {
	next := record{}
	for dir, b := range known {
		hadLine := b.InFstab
		b.InFstab = false
		if b.Away = isWanted(b, f.boot) && !hadLine; b.Away || f.isThere(b) {
			next[dir] = b
		}
	}
	for _, b := range f.mounted() {
		// An unmount takes notes of all: only while a member is mounted can one see which bind mounts show it.
		if was, noted := next[b.Dir]; noted || f.event == Unbind {
			next[b.Dir] = f.update(was, b)
		}
	}
	for _, line := range f.listed {
		b, noted := next[line.Dir]
		if !noted || known[line.Dir].InFstab {
			b = known[line.Dir]
		}
		b.InFstab, b.Inside, b.Options = true, line.Inside, line.Options
		b.Dir, b.Replica, b.Dataset, b.Guest = line.Dir, line.Replica, line.Dataset, line.Guest
		if now := next[line.Dir]; noted && f.isThere(b) {
			b.Over, b.OnHome = now.Over, now.OnHome
		}
		next[b.Dir] = b
	}
	for _, b := range next.sorted() {
		next[b.Dir] = f.follow(b, next)
	}
	return next
}

// update returns the entry for a bind mount that is mounted. Whether it is recursive is decided once, since the mounts
// inside it come and go.
func (f facts) update(was, now Bind) Bind {
	if !was.isSame(now) {
		return now
	}
	remounted := restrictions(was.Options) != restrictions(now.Options) && !was.Lowered && f.of(now).writable()
	if remounted {
		kind := "bind"
		if was.isRecursive() {
			kind = "rbind"
		}
		was.Options = strings.Join(append([]string{kind}, strings.Split(now.Options, ",")[1:]...), ",")
	}
	was.Over, was.OnHome = now.Over, now.OnHome
	return was
}

// follow applies the event, and the state of its dataset, to an entry.
func (f facts) follow(b Bind, all record) Bind {
	m := f.of(b)
	if m.Home != "" {
		b.Dataset, b.Home = m.Name, m.Home
	}
	holder, held := f.holderOf(b.Dir, all)
	b.InReplica = holder != "" || b.InReplica && b.Away
	if !b.Away || f.is(Rebind, b.Awaits) || f.is(Forget, b.Awaits) {
		b.Awaits = ""
	}
	switch {
	case f.is(Unbind, b.Replica):
		b.Away, b.Boot, b.Awaits = true, f.boot, b.Replica
	case f.is(Unbind, holder):
		b.Away, b.Boot, b.Awaits = true, f.boot, holder
	case !b.InFstab:
	case f.is(Rebind, b.Replica), f.is(Rebind, holder), !m.isMounted(), !held:
		b.Away = true
	case !m.writable() && !f.isThere(b):
		// Beside a writable dataset it waits for the next Rebind: a fence or a shutdown may have begun with it.
		b.Away = true
	}
	return b
}

// holderOf returns the replica among whose files a directory lies, at its own mountpoint or in a bind mount. held is
// false while those files are away.
func (f facts) holderOf(dir string, all record) (replica string, held bool) {
	innermost, held := "", true
	holds := func(outer string) bool { return outer != dir && len(outer) > len(innermost) && within(dir, outer) }
	for _, m := range f.datasets {
		if holds(m.Home) && !m.Guest {
			innermost, replica, held = m.Home, m.Replica, m.isMounted()
		}
	}
	for _, outer := range all {
		if holds(outer.Dir) {
			innermost, replica, held = outer.Dir, outer.Replica, f.isThere(outer)
		}
	}
	return replica, held
}

// step is what has to be done for one entry of the record.
type step int

const (
	leave   step = iota
	seal         // keep writes out of its directory
	mount        // mount it again
	correct      // give it its options
	release      // mount it if tarn owes that, and forget it
)

// stepFor decides for an entry of a revised record.
func (f facts) stepFor(b Bind, all record) step {
	_, held := f.holderOf(b.Dir, all)
	possible := f.of(b).isMounted() && held && b.Awaits == ""
	switch {
	case f.is(Forget, b.Replica):
		return release
	case b.Away && !possible:
		return seal
	case f.isThere(b):
		return correct
	case b.Away:
		return mount
	}
	return leave
}
