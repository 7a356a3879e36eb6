package export

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"tarn/agent/netns"
)

// Bits of Ganesha's export options, as DisplayExport reports them for a client
// (nfs_exports.h; the same from 4.3 to 6.2).
const (
	ganeshaRootSquash = 0x2
	ganeshaAllSquash  = 0x4
	ganeshaRead       = 0x20 | 0x80
	ganeshaWrite      = 0x40 | 0x100
	ganeshaPrivileged = 0x200
	// ganeshaBits is the mask of the options that this package sets.
	ganeshaBits = 0x1 | ganeshaRootSquash | ganeshaAllSquash | ganeshaRead | ganeshaWrite | ganeshaPrivileged
)

// ganeshaClient is one client entry of an export, both as configured and as Ganesha reports it.
type ganeshaClient struct {
	Prefix   netip.Prefix
	Bits     uint32
	UID, GID uint32 // of squashed users
}

// errPrefix reports a limit of Ganesha, whose parser accepts only two digits as a prefix length.
var errPrefix = errors.New("NFS-Ganesha cannot be told an IPv6 prefix of /100 to /127: use /99 or shorter, or single addresses")

// ganeshaPrefix returns errPrefix if Ganesha cannot parse p.
func ganeshaPrefix(p netip.Prefix) error {
	if p.Bits() > 99 && !p.IsSingleIP() {
		return errPrefix
	}
	return nil
}

// ganeshaClients returns the client entries in the order of export.Clients, which must be most
// specific first: Ganesha uses the first entry that matches an address.
func ganeshaClients(export Export, anyPort bool) []ganeshaClient {
	var out []ganeshaClient
	for _, c := range export.Clients {
		bits := uint32(ganeshaRead)
		if !c.ReadOnly {
			bits |= ganeshaWrite
		}
		if !anyPort {
			bits |= ganeshaPrivileged
		}
		switch export.Squash {
		case SquashRoot:
			bits |= ganeshaRootSquash
		case SquashAll:
			bits |= ganeshaAllSquash
		case SquashNone:
		}
		for _, p := range halves(c.Prefix) {
			out = append(out, ganeshaClient{Prefix: p, Bits: bits, UID: export.anonymous().UID, GID: export.anonymous().GID})
		}
	}
	return out
}

// ganeshaText returns the content of an export's file. A client that matches no block has no access.
func ganeshaText(export Export, clients []ganeshaClient) string {
	var b strings.Builder
	major, minor := fsidNumbers(export.FSID)
	access, fsal := "None", cmp.Or(export.FSAL, "Name = VFS;")
	if export.Passage {
		access, fsal = "MDONLY_RO", "Name = PSEUDO;"
	}
	fmt.Fprintf(&b, "# Written by the tarn agent, which owns this file: changes are lost.\nEXPORT {\n"+
		"\tExport_Id = %d;\n\tPath = \"%s\";\n\tPseudo = \"%s\";\n\tFilesystem_Id = %d.%d;\n"+
		"\tAccess_Type = %s;\n\tProtocols = 4;\n\tTransports = TCP;\n\tSecType = sys;\n\tFSAL { %s }\n",
		export.ID, export.Mountpoint, export.path(), major, minor, access, fsal)
	if export.Twice {
		b.WriteString("\tAttr_Expiration_Time = 0;\n") // cached attributes would hide writes through the other server
	}
	for _, c := range clients {
		fmt.Fprintf(&b, "\tCLIENT { Clients = %s; Access_Type = %s; Squash = %s; Anonymous_Uid = %d; Anonymous_Gid = %d; PrivilegedPort = %t; Protocols = 4; }\n",
			clientName(c.Prefix), ganeshaAccess(c.Bits), ganeshaSquash(c.Bits), c.UID, c.GID, c.Bits&ganeshaPrivileged != 0)
	}
	b.WriteString("}\n")
	return b.String()
}

func ganeshaAccess(bits uint32) string {
	if bits&ganeshaWrite != 0 {
		return "RW"
	}
	return "RO"
}

func ganeshaSquash(bits uint32) string {
	switch {
	case bits&ganeshaAllSquash != 0:
		return "all_squash"
	case bits&ganeshaRootSquash != 0:
		return "root_squash"
	}
	return "no_root_squash"
}

// fsidNumbers splits a UUID into the two 64-bit numbers of Ganesha's Filesystem_Id.
func fsidNumbers(fsid string) (major, minor uint64) {
	id, err := uuid.Parse(fsid)
	if err != nil {
		return 0, 0 // the caller has run checkFSID
	}
	return binary.BigEndian.Uint64(id[:8]), binary.BigEndian.Uint64(id[8:])
}

// exportID derives Ganesha's export ID from the fsid. The ID is part of file handles, so it must be
// the same at every start; it differs only if another export has taken it. ID 0 belongs to the pseudo
// file system, and IDs below 1024 are left to the administrator.
func exportID(fsid string, taken func(uint16) bool) (uint16, error) {
	const first, last = 1024, 65535
	h := fnv.New32a()
	_, _ = h.Write([]byte(fsid))
	span := uint32(last - first + 1)
	for try := range span {
		id := uint16(first + (h.Sum32()+try)%span)
		if !taken(id) {
			return id, nil
		}
	}
	return 0, errors.New("all export ids of NFS-Ganesha are taken")
}

// ganeshaLayout provides the paths of the files of a private Ganesha.
type ganeshaLayout struct{ dir string }

func (l ganeshaLayout) config() string    { return filepath.Join(l.dir, "ganesha.conf") }
func (l ganeshaLayout) exports() string   { return filepath.Join(l.dir, "exports.d") }
func (l ganeshaLayout) recovery() string  { return filepath.Join(l.dir, "recovery") }
func (l ganeshaLayout) log() string       { return filepath.Join(l.dir, "ganesha.log") }
func (l ganeshaLayout) pidFile() string   { return filepath.Join(l.dir, "ganesha.pid") }
func (l ganeshaLayout) pid() string       { return filepath.Join(l.dir, "server.pid") }
func (l ganeshaLayout) busPID() string    { return filepath.Join(l.dir, "bus.pid") }
func (l ganeshaLayout) busConfig() string { return filepath.Join(l.dir, "bus.conf") }
func (l ganeshaLayout) busSocket() string { return filepath.Join(l.dir, "bus") }
func (l ganeshaLayout) busAddress() string {
	return "unix:path=" + l.busSocket()
}

// ganeshaConfig returns the main configuration of a private Ganesha: NFSv4 on one port, no rpcbind,
// and only the exports in exports.d. ganeshaMount says why it has no NFSv4.2.
func ganeshaConfig(l ganeshaLayout, c GaneshaConfig) string {
	bind, owner := "\tBind_addr = "+c.Listen.Addr().String()+";\n", ""
	if c.Namespace != netns.Host {
		// Ganesha cannot use Bind_addr while the namespace has no address yet. Nfsd.start explains the
		// server's name.
		bind, c.name = "", serverName(c.Host)
	}
	if c.name != "" {
		owner = fmt.Sprintf("\tServer_Owner = %q;\n\tServer_Scope = %[1]q;\n", c.name)
	}
	return "# Written by the tarn agent, which owns this file: changes are lost.\n" +
		"NFS_CORE_PARAM {\n\tProtocols = 4;\n\tNFS_Port = " + strconv.Itoa(int(c.Listen.Port())) + ";\n" +
		bind + "\tEnable_UDP = false;\n\tEnable_NLM = false;\n\tEnable_RQUOTA = false;\n" +
		"\tmount_path_pseudo = " + strconv.FormatBool(c.Namespace == netns.Host) + ";\n}\n" + // with it, Pseudo is reported as the path
		"NFSV4 {\n" + owner + "\tGraceless = true;\n\tRecoveryBackend = fs;\n\tRecoveryRoot = \"" + l.recovery() + "\";\n" +
		"\tMinor_Versions = 0,1;\n\tOnly_Numeric_Owners = true;\n}\n" +
		"EXPORT_DEFAULTS {\n\tAccess_Type = None;\n\tSecType = sys;\n\tProtocols = 4;\n\tTransports = TCP;\n}\n" +
		"LOG {\n\tDefault_Log_Level = EVENT;\n}\n" +
		"%dir \"" + l.exports() + "\"\n"
}

// ganeshaBus returns the configuration of the private D-Bus daemon through which the agent and its
// dead-man control Ganesha. Only the user uid may connect.
func ganeshaBus(l ganeshaLayout, uid int) string {
	return "<!DOCTYPE busconfig PUBLIC \"-//freedesktop//DTD D-Bus Bus Configuration 1.0//EN\"\n" +
		" \"http://www.freedesktop.org/standards/dbus/1.0/busconfig.dtd\">\n" +
		"<busconfig>\n<type>tarn</type>\n<listen>" + l.busAddress() + "</listen>\n<auth>EXTERNAL</auth>\n" +
		"<policy context=\"default\">\n<deny user=\"*\"/>\n<allow user=\"" + strconv.Itoa(uid) + "\"/>\n" +
		"<allow own=\"" + ganeshaName + "\"/>\n<allow send_destination=\"*\"/>\n<allow receive_sender=\"*\"/>\n</policy>\n</busconfig>\n"
}
