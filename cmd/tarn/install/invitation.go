package install

import (
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"strings"

	"tarn/controlplane/identity"
)

// Invitation is the token of `tarn setup --join`. It holds everything that a machine needs to join a
// cluster.
type Invitation struct {
	// Host is the join token for the machine's agent. Node is the join token for its control-plane
	// node, or "" if the cluster has enough nodes.
	Host, Node string
	// Returning is the name of the existing host whose identity the token Host restores, or "" for a
	// new host.
	Returning string
	// Addresses are those of all control-plane nodes.
	Addresses []string
	// Offsite means that Host is the token of an off-site host. Node is then "".
	Offsite bool
}

// Text returns the printed form: Host, the other fields in base64, and a checksum, separated by plus
// signs. Only the secret of Node is included, because both tokens have the same prefix.
func (i Invitation) Text() string {
	node := i.Node[strings.LastIndexByte(i.Node, '.')+1:]
	if i.Offsite {
		node = string(identity.RoleOffsite)
	}
	rest := strings.Join(append([]string{node, i.Returning}, i.Addresses...), "\n")
	text := i.Host + "+" + base64.RawURLEncoding.EncodeToString([]byte(rest))
	return fmt.Sprintf("%s+%08x", text, crc32.ChecksumIEEE([]byte(text)))
}

var errInvitation = errors.New("this is not a whole token of `tarn setup`")

// ParseInvitation parses the output of Text, even if a terminal or a mail program has wrapped it.
func ParseInvitation(text string) (Invitation, error) {
	text = strings.Join(strings.Fields(strings.TrimPrefix(text, "\ufeff")), "")
	parts := strings.Split(text, "+")
	if len(parts) != 3 {
		return Invitation{}, errInvitation
	}
	rest, err := base64.RawURLEncoding.DecodeString(parts[1])
	fields := strings.Split(string(rest), "\n")
	if _, wrong := identity.ParseToken(parts[0]); wrong != nil || err != nil || len(fields) < 3 {
		return Invitation{}, errInvitation
	}
	i := Invitation{Host: parts[0], Returning: fields[1], Addresses: fields[2:], Offsite: fields[0] == string(identity.RoleOffsite)}
	if fields[0] != "" && !i.Offsite {
		i.Node = i.Host[:strings.LastIndexByte(i.Host, '.')+1] + fields[0]
	}
	for _, a := range i.Addresses {
		_, _, wrong := net.SplitHostPort(a)
		err = errors.Join(err, wrong)
	}
	if err != nil || i.Text() != text {
		return Invitation{}, errInvitation
	}
	return i, nil
}
