package privsep

import (
	"fmt"
	"slices"
	"strings"
)

// kind classifies a dataset at or below the base. Mounting follows symbolic links, and any writer of a
// file system can create those. So no verb may mount a dataset anywhere but directly below a directory
// that root has created.
type kind int

const (
	kindNone    kind = iota
	kindBase         // POOL/BASE, which holds no data
	kindDir          // POOL/BASE/.DIR, which holds no data either
	kindReplica      // POOL/BASE/NAME, mounted at PLACE/NAME
	kindKept         // POOL/BASE/.DIR/NAME: being received, or a divergent copy
)

// kind classifies a dataset by its name. A replica in place is a kindReplica, too.
func (p Policy) kind(dataset string) kind {
	if p.Owned(dataset) != nil {
		return kindNone
	}
	if p.inPlace(dataset) {
		return kindReplica
	}
	parts := strings.Split(dataset, "/")[2:]
	hidden := len(parts) > 0 && strings.HasPrefix(parts[0], ".")
	switch {
	case len(parts) == 0:
		return kindBase
	case len(parts) == 1 && hidden:
		return kindDir
	case len(parts) == 1:
		return kindReplica
	case len(parts) == 2 && hidden && !strings.HasPrefix(parts[1], "."):
		return kindKept
	}
	return kindNone
}

// is returns a check that accepts only datasets of the given kinds.
func (p Policy) is(kinds ...kind) func(dataset string) error {
	return func(dataset string) error {
		if err := p.Owned(dataset); err != nil {
			return err
		}
		if !p.trees && !slices.Contains(kinds, p.kind(dataset)) {
			return fmt.Errorf("dataset %s is not where one of this kind belongs", dataset)
		}
		return nil
	}
}

// allowedMountpoint returns the only directory at which a dataset may be mounted, or "" if there is
// none.
func (p Policy) allowedMountpoint(dataset string) string {
	if r, ok := p.Places.Of(dataset); ok {
		return r.Path
	}
	pool, rest, _ := strings.Cut(dataset, "/")
	known, _ := p.pool(pool)
	switch p.kind(dataset) {
	case kindBase:
		return p.mounts(known)
	case kindReplica:
		return p.mounts(known) + strings.TrimPrefix(rest, p.Base)
	}
	return ""
}

// checkMountpoints rejects any mountpoint assignment other than "none", the dataset's allowed
// mountpoint or, for a replica, the original mountpoint of an adopted dataset.
func (p Policy) checkMountpoints(dataset string, assignments []string) error {
	for _, a := range assignments {
		dir, ok := strings.CutPrefix(a, "mountpoint=")
		former := p.kind(dataset) == kindReplica && p.Places.WasMountedAt(dir)
		if r, inPlace := p.Places.Of(dataset); inPlace {
			former = dir != "" && dir == r.Found
		}
		if ok && dir != "none" && !former && (dir == "" || dir != p.allowedMountpoint(dataset)) {
			return fmt.Errorf("%.300q is not where dataset %s is mounted", dir, dataset)
		}
	}
	return nil
}

// checkNotMounted requires canmount=off or noauto for a new dataset, unless it is a replica or the
// base, so that creating it does not mount it.
func (p Policy) checkNotMounted(dataset string, assignments []string) error {
	if k := p.kind(dataset); p.trees || k == kindBase || k == kindReplica {
		return nil
	}
	if !slices.Contains(assignments, "canmount=off") && !slices.Contains(assignments, "canmount=noauto") {
		return fmt.Errorf("dataset %s would be mounted: canmount=off or noauto is needed", dataset)
	}
	return nil
}

// checkBaseProperties requires that a new base has setuid, devices and sharenfs off. Its children
// inherit them, so received files grant no privileges on this machine, and only tarn exports them.
func (p Policy) checkBaseProperties(dataset string, assignments []string) error {
	if p.kind(dataset) != kindBase {
		return nil
	}
	for _, needed := range []string{"setuid=off", "devices=off", "sharenfs=off"} {
		if !slices.Contains(assignments, needed) {
			return fmt.Errorf("dataset %s needs %s, which those below it inherit", dataset, needed)
		}
	}
	return nil
}
