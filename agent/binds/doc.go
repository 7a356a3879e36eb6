// Package binds makes the bind mounts of shares go and come back with them.
//
// A bind mount is wanted if fstab has it, or if tarn has removed it in this boot. A wanted one is mounted while its
// dataset is, and its directory is sealed otherwise. Host recognises bind mounts for all callers, and says which mounts
// of a boot need a share. plan.go has the decisions, as pure functions. A Keeper carries them out as root.
//
// It imports zfs.
package binds
