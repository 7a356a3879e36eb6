package mounts

import (
	"os"
	"path"
	"slices"
	"strings"
)

// Etc is the directory that has the mounts of a boot.
const Etc = "/etc"

// FstabFile is the fstab in Etc.
const FstabFile = Etc + "/fstab"

// FstabLine is one line of an fstab(5), or a mount unit, as systemd reads it (systemd.mount(5)).
type FstabLine struct {
	// Number counts from 1. A mount unit has its name in Unit instead.
	Number            int
	Unit              string
	Source, Dir, Type string
	Options           []string
	// Required means that a boot ends in emergency mode if it fails.
	Required bool
}

// Has reports whether the line has one of the options.
func (l FstabLine) Has(options ...string) bool {
	return slices.ContainsFunc(l.Options, func(o string) bool { return slices.Contains(options, o) })
}

// denies reports whether the last of an option and its opposite is the opposite.
func (l FstabLine) denies(option string) bool {
	for _, o := range slices.Backward(l.Options) {
		if o == option || o == "no"+option {
			return o != option
		}
	}
	return false
}

// IsAuto reports whether the line is mounted without being asked.
func (l FstabLine) IsAuto() bool { return l.Unit != "" || !l.denies("auto") }

// IsOnDemand reports whether a boot only prepares the mountpoint, and the first access mounts it. noauto has no effect then.
func (l FstabLine) IsOnDemand() bool {
	return l.Has("x-systemd.automount", "comment=systemd.automount")
}

// IsBind reports whether the line makes a bind mount.
func (l FstabLine) IsBind() bool { return l.Has("bind", "rbind") || l.Type == "bind" }

// Sources returns the files and directories that have to exist for the mount, besides its mountpoint.
func (l FstabLine) Sources() (all []string) {
	all = []string{l.Source}
	if isFuse(l.Type) { // as in bindfs#/a, and in the branches /a=RW:/b of mergerfs
		all = nil
		for branch := range strings.SplitSeq(l.Source[strings.Index(l.Source, "#")+1:], ":") {
			dir, _, _ := strings.Cut(branch, "=")
			all = append(all, dir)
		}
	}
	for _, option := range l.Options {
		if name, dirs, _ := strings.Cut(option, "="); slices.Contains([]string{"lowerdir", "lowerdir+", "upperdir", "workdir"}, name) {
			all = append(all, strings.Split(dirs, ":")...)
		}
	}
	if isNetwork(l.Type) { // its source is a path on another machine
		return nil
	}
	return slices.DeleteFunc(all, func(source string) bool { return !path.IsAbs(source) })
}

func isFuse(fsType string) bool {
	return fsType == "fuse" || fsType == "mergerfs" || strings.HasPrefix(fsType, "fuse.")
}

// isNetwork has the types of systemd's fstype_is_network.
func isNetwork(fsType string) bool {
	switch strings.TrimPrefix(fsType, "fuse.") {
	case "afs", "ceph", "cifs", "davfs", "gfs", "gfs2", "glusterfs", "lustre", "ncp", "ncpfs", "nfs", "nfs4", "ocfs2", "orangefs",
		"pvfs2", "smb3", "smbfs", "sshfs":
		return true
	}
	return false
}

// MayHang reports whether a look at the mount's files asks another machine or program, or mounts something.
func (m Mount) MayHang() bool { return isNetwork(m.Type) || isFuse(m.Type) || m.Type == "autofs" }

// isVital reports whether a boot ends in emergency mode if a target fails.
func isVital(target string) bool { return target == "local-fs.target" || target == "sysinit.target" }

// isRequired decides FstabLine.Required as systemd-fstab-generator(8) does.
func (l FstabLine) isRequired() bool {
	namesTargets := false
	for _, option := range l.Options {
		name, target, _ := strings.Cut(option, "=")
		if name == "x-systemd.required-by" && isVital(target) {
			return true
		}
		namesTargets = namesTargets || name == "x-systemd.required-by" || name == "x-systemd.wanted-by"
	}
	switch {
	case l.denies("fail"), l.Type == "swap":
		return false
	case l.Has("_netdev"), isNetwork(l.Type): // it belongs to remote-fs.target
		return false
	}
	return l.IsOnDemand() || l.IsAuto() && !namesTargets
}

// ReadBoot returns the lines of the fstab in the directory etc, and the mount units that are enabled there.
func ReadBoot(etc string) []FstabLine {
	text, _ := os.ReadFile(etc + "/fstab") // a host may have none
	return append(ParseFstab(string(text)), enabledUnits(etc+"/systemd/system")...)
}

// ParseFstab reads the text of an fstab.
func ParseFstab(text string) (all []FstabLine) {
	for i, line := range strings.Split(text, "\n") {
		fields := append(strings.Fields(line), "", "", "", "")
		if fields[0] == "" || fields[0][0] == '#' {
			continue
		}
		l := FstabLine{
			Number: i + 1, Source: path.Clean(Unescape(fields[0])), Dir: path.Clean(Unescape(fields[1])),
			Type: fields[2], Options: strings.Split(Unescape(fields[3]), ","),
		}
		l.Required = l.isRequired()
		all = append(all, l)
	}
	return all
}
