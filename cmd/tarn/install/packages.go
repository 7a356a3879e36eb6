package install

import "strings"

// Advice is written for Debian. A system with dnf gets its own commands and package names.

var toDNF = strings.NewReplacer(
	"apt install", "dnf install", "./tarn_*.deb", "./tarn-*.rpm", "zfs-dkms zfsutils-linux", "zfs", "zfsutils-linux", "zfs",
	"nfs-kernel-server", "nfs-utils",
)

func usesRPM() bool { return tool("apt") == "" && tool("rpm") != "" }

func forThisSystem(advice string) string {
	if usesRPM() && strings.HasPrefix(advice, "apt install") {
		return toDNF.Replace(advice)
	}
	return advice
}

// Purge returns the command that removes the package with tarn's configuration and certificates. rpm has no purge.
func Purge() string {
	if usesRPM() {
		dirs := ConfigDir + " " + NodeDir + " " + AgentDir + " /var/lib/tarn-helper"
		return "rpm -e tarn && find " + dirs + " -mindepth 1 -maxdepth 1 ! -name keys -exec rm -r --one-file-system {} +"
	}
	return "apt purge tarn"
}
