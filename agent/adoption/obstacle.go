package adoption

import (
	"cmp"
	"fmt"
	"path"
	"strings"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/internal/display"
)

// Obstacle is an error that keeps a dataset from being adopted or given back until an operator
// acts. Its text includes the remedy. Two values with the same text are equal errors.
type Obstacle string

// Error implements error.
func (u Obstacle) Error() string { return string(u) }

// Obstaclef formats an Obstacle.
func Obstaclef(format string, args ...any) Obstacle {
	return Obstacle(fmt.Sprintf(format, args...))
}

// Missing is the obstacle of a dataset that does not exist.
func Missing(name string) Obstacle {
	return Obstaclef("dataset %s does not exist on this host: name one that does, or unmanage this", name)
}

// Terms describe the replica that a dataset is to become.
type Terms struct {
	// Base is POOL/BASE. Replica is the replica's id, and "" in a preview.
	Base, Replica string
	// Path is the share's, and SizeGiB its size; both may be zero.
	Path    string
	SizeGiB int64
	// InTree means that the replica belongs to a group, and Member that it is not its root.
	InPlace, InTree, Member bool
	Secondary, Encrypted    bool
	// PoolKey means that the share has tarn:pool_encryption.
	PoolKey bool
	// Kind is set for the source or the copy of a backup.
	Kind inplace.Kind
	// TakesOrphan allows a dataset below the base whose replica the cluster does not know.
	TakesOrphan bool
	// Unrelated means that the active replica has none of the dataset's snapshots.
	Unrelated bool
}

// Check returns the reason why the dataset cannot be adopted, or "" if it can.
func (t Terms) Check(c *Candidate) Obstacle {
	if t.Kind == inplace.Source {
		return cmp.Or(t.checkOwner(c), t.checkSource(c))
	}
	return cmp.Or(t.checkOwner(c), t.checkReplica(c))
}

// checkOwner returns the reason why the dataset is not free to become this replica, or "".
func (t Terms) checkOwner(c *Candidate) Obstacle {
	pool, _, _ := strings.Cut(t.Base, "/")
	switch {
	case t.Kind == inplace.Source && c.Name == pool && (c.Marks.Replica == "" || c.Marks.Are(t.Replica) || t.IsOrphan(c)):
	case inventory.KindOf(c.Dataset) == inplace.Source && !c.Stray && c.Marks.Replica != "" && !c.Marks.Are(t.Replica):
		return Obstaclef("dataset %s is in a backup already: unmanage that, or take the dataset out of it with `zfs set %s=on %s`", c.Name, naming.Exclude, display.ShellWord(c.Name))
	case !strings.HasPrefix(c.Name, pool+"/"):
		return Obstaclef("dataset %s is not on pool %s: name a dataset below the pool", c.Name, pool)
	case c.Name == t.Base || strings.HasPrefix(c.Name, t.Base+"/") && !t.IsOrphan(c):
		return Obstaclef("dataset %s is where tarn keeps its own: rename it to a place outside of %s first", c.Name, t.Base)
	case strings.HasPrefix(t.Base, c.Name+"/"):
		return Obstaclef("dataset %s contains %s, where tarn keeps its own: adopt one that does not", c.Name, t.Base)
	case inventory.KindOf(c.Dataset) == inplace.Inert && c.Stray && t.Kind != inplace.Inert:
		return Obstaclef("dataset %s is the copy of a backup that the cluster does not know: `tarn replicate` with --backup and --into %s continues it", c.Name, display.ShellWord(c.Name))
	case c.Marks.Replica != "" && !c.Marks.Are(t.Replica) && !t.IsOrphan(c) && !c.Stray:
		return Obstaclef("dataset %s has the tarn:* properties of replica %s, of share %s: name another dataset, for a copy with --into", c.Name, c.Marks.Replica, c.Marks.Share)
	case c.Marks.Replica != "" && !c.Marks.Are(t.Replica) && !t.IsOrphan(c):
		return Obstaclef("dataset %s has the tarn:* properties of replica %s, and may be a copy of another share: name another dataset, for a copy with --into. "+
			"Only if `tarn replica show %[2]s` does not find it, remove its tarn: properties", c.Name, c.Marks.Replica)
	case c.Below != "" && !t.InTree:
		return Obstaclef("dataset %s has others below it, %s for one: `tarn replicate -r` takes the whole tree", c.Name, c.Below)
	}
	return ""
}

// checkSource is the rest of Check for a dataset that is to be backed up.
func (t Terms) checkSource(c *Candidate) Obstacle {
	switch {
	case !t.InPlace:
		return Obstaclef("dataset %s is where tarn keeps its own: name another", c.Name)
	case c.Encrypted != t.Encrypted:
		return Obstaclef("dataset %s and the share's type do not agree about tarn:encryption: `tarn replicate` without --type chooses one that fits", c.Name)
	}
	return ""
}

// checkReplica is the rest of Check for a dataset whose properties tarn is to control.
func (t Terms) checkReplica(c *Candidate) Obstacle {
	switch {
	case t.Member && t.Secondary && inventory.Excluded(c.Dataset):
		return Obstaclef("dataset %s has %s=on, and tarn leaves it alone: exclude its namesake on the active host, too, or rename one of them", c.Name, naming.Exclude)
	case c.Volume && t.Kind == "":
		return Obstaclef("%s is no file system, and only a backup can have a volume", c.Name)
	case strings.HasPrefix(c.Origin, t.Base+"/"):
		return Obstaclef("dataset %s is a clone of %s, which is a share's own: make a share of that snapshot instead (tarn share create --snapshot), or adopt a copy (zfs send | zfs receive)", c.Name, c.Origin)
	case c.Origin != "" && !t.InTree:
		return Obstaclef("dataset %s is a clone of %s: promote it first (zfs promote)", c.Name, c.Origin)
	case inventory.IsLegacyMount(c.Dataset) && (!t.InPlace || t.Path == ""):
		return Obstaclef("dataset %s is mounted from /etc/fstab or by hand (mountpoint=legacy): unmount it (umount) and take it out of there", c.Name)
	case t.InPlace && c.InFstab:
		return Obstaclef("dataset %s is in /etc/fstab, which would mount it at boot although another host may have taken over: take it out of there", c.Name)
	case c.ResumeToken != "":
		return Obstaclef("dataset %s is half received: finish that, or drop it (zfs receive -A)", c.Name)
	case !t.Secondary && c.Marks.Lacks(c.User) != "":
		return Obstaclef("dataset %s is a copy that could not get its share's %s, so the wrong people could use its files. "+
			"Set that, or accept the properties that it has. Then run `zfs inherit %s %s`",
			c.Name, c.Marks.Lacks(c.User), properties.Mark, display.ShellWord(c.Name))
	case t.MayReplace(c):
	case t.checkKey(c) != "":
		return t.checkKey(c)
	case t.Unrelated && t.Member:
		return Obstaclef("dataset %s has no snapshot in common with its namesake on the active host, and tarn leaves it alone: "+
			"move it out of the tree on this host, with `zfs rename %s NEW-NAME`", c.Name, display.ShellWord(c.Name))
	case t.Unrelated:
		return Obstaclef("dataset %s has no snapshot in common with the share's active replica: replicate it first, or create the replica without it", c.Name)
	case !t.Secondary && t.SizeGiB > 0 && c.Used > t.SizeGiB*gib:
		return Obstaclef("dataset %s uses %d GiB, more than the %d GiB asked for: unmanage this and name a larger size, or none", c.Name, ceilGiB(c.Used), t.SizeGiB)
	}
	return ""
}

// MayReplace reports whether the dataset need not fit the root of its new source. That is so for the copy of a lost pool,
// since a recovered pool has a new root.
func (t Terms) MayReplace(c *Candidate) bool {
	return t.InTree && !t.Member && t.Kind == inplace.Inert && inventory.IsPoolCopy(c.Dataset) && (c.Stray || c.Marks.Are(t.Replica))
}

// IsOrphan reports whether the dataset to adopt belongs to a replica that the cluster does not
// know, as after a restore of the control plane.
func (t Terms) IsOrphan(c *Candidate) bool {
	if kind := inventory.KindOf(c.Dataset); kind != t.Kind && (kind != "" || t.Kind == inplace.Source) {
		return false // it would keep the marks of its kind
	}
	return c.Stray && t.InPlace || t.TakesOrphan && path.Dir(c.Name) == t.Base && c.Marks.Replica != "" && (c.Marks.Replica == path.Base(c.Name) || c.Marks.Are(t.Replica))
}

// checkKey returns the reason why the dataset's encryption prevents its adoption, or "". The
// encryption must match the share's type, and an encrypted dataset must be its own encryption root, or
// inherit the key of its pool. It could not be renamed out of any other root, as a divergent copy has to.
func (t Terms) checkKey(c *Candidate) Obstacle {
	switch {
	case t.PoolKey && !t.Encrypted && !c.InheritsPoolKey():
		return Obstaclef("dataset %s does not inherit the key of its pool, as the share's type asks (tarn:pool_encryption)", c.Name)
	case t.PoolKey && !t.Encrypted && !c.KeyLoaded:
		return Obstaclef("dataset %s is locked: run `zfs load-key %s` first", c.Name, c.EncryptionRoot)
	case t.PoolKey && !t.Encrypted:
	case c.InheritsPoolKey() && !t.Encrypted && !t.Secondary:
		return Obstaclef("dataset %s inherits the key of its pool: choose a share type with tarn:pool_encryption. `tarn replicate` without --type makes one", c.Name)
	case c.EncryptionRoot == "" && t.Encrypted:
		return Obstaclef("dataset %s is not encrypted, and the share's type asks for it (tarn:encryption): choose another type", c.Name)
	case c.EncryptionRoot != "" && c.EncryptionRoot != c.Name:
		return Obstaclef("dataset %s inherits the key of %s: give it one of its own first (zfs change-key -o keyformat=passphrase)", c.Name, c.EncryptionRoot)
	case c.EncryptionRoot != "" && !t.Encrypted:
		return Obstaclef("dataset %s is encrypted: choose a share type with tarn:encryption. `tarn replicate` without --type makes one", c.Name)
	case c.Encrypted && !c.KeyLoaded && !t.Secondary:
		return Obstaclef("the key of dataset %s is not loaded: load it first (zfs load-key)", c.Name)
	}
	return ""
}
