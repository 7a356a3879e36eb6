// Package machine identifies the current boot of this machine, and tells machines apart by their addresses.
package machine

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"strings"
)

// The boot id is random for each boot. The machine id identifies the installation, and differs between
// containers that share a kernel.
const (
	bootIDFile    = "/proc/sys/kernel/random/boot_id"
	machineIDFile = "/etc/machine-id"
)

// Boot returns an identifier that differs between machines, even with cloned disks, and between boots
// of one machine. It returns "" if the boot id cannot be read. The result is a hash, because other
// programs may derive secrets from the machine id (machine-id(5)).
func Boot() string {
	boot, err := os.ReadFile(bootIDFile)
	if err != nil {
		return ""
	}
	installed, err := os.ReadFile(machineIDFile)
	if err != nil {
		installed = nil // use the boot id alone
	}
	sum := sha256.Sum256([]byte("tarn machine\n" + strings.TrimSpace(string(boot)) + "\n" + strings.TrimSpace(string(installed))))
	return hex.EncodeToString(sum[:16])
}
