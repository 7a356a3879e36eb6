// Package account looks up the machine's users in a binary that is built without cgo.
package account

import (
	"context"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"time"
)

// getentTimeout allows for a slow directory server.
const getentTimeout = 30 * time.Second

// UID returns the id of the user with the given name. Without cgo, os/user reads only /etc/passwd.
// So for any other name UID runs getent(1), which also asks LDAP, sssd and systemd's user database
// through NSS. If that fails too, the error is that of user.Lookup.
func UID(name string) (uint32, error) {
	u, err := user.Lookup(name)
	if err == nil {
		return parseID(u.Uid)
	}
	ctx, cancel := context.WithTimeout(context.Background(), getentTimeout)
	defer cancel()
	out, getentErr := exec.CommandContext(ctx, "getent", "passwd", "--", name).Output()
	if fields := strings.Split(string(out), ":"); getentErr == nil && len(fields) > 2 {
		return parseID(fields[2])
	}
	return 0, err
}

func parseID(text string) (uint32, error) {
	id, err := strconv.ParseUint(text, 10, 32)
	return uint32(id), err
}
