package export

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"tarn/internal/extraspec"
	"tarn/internal/mounts"
)

// kernelEntry is one client of one mountpoint, in the syntax of exports(5).
type kernelEntry struct {
	// client is a plain address or a prefix.
	client  string
	options string
	// The active options must include all of want and none of deny.
	want, deny []string
}

func (e kernelEntry) inForce(options []string) bool {
	for _, w := range e.want {
		if !slices.Contains(options, w) {
			return false
		}
	}
	return !slices.ContainsFunc(options, func(o string) bool { return slices.Contains(e.deny, o) || e.isOtherIdentity(o) })
}

// isOtherIdentity reports whether an active option chooses an anonymous user or group that the entry does not ask for.
func (e kernelEntry) isOtherIdentity(option string) bool {
	name, id, _ := strings.Cut(option, "=")
	return (name == "anonuid" || name == "anongid") && id != strconv.Itoa(extraspec.Nobody) && !slices.Contains(e.want, option)
}

// maxKernelEntries limits the number of entries into which overlapping networks are split.
const maxKernelEntries = 4096

var errOverlap = errors.New("access rules overlap in too many ways for the kernel's server: make them fewer or wider")

// hostSpelling is a way to write the single hosts of an export.
type hostSpelling int

const (
	// asNetworks writes /32 and /128. exportfs keeps those as they are.
	asNetworks hostSpelling = iota
	// asAddresses needs fewer entries, since the kernel prefers a host to any network. But exportfs has one record for
	// each host across all paths, with the name and all addresses that it has read first.
	asAddresses
)

// kernelEntries returns the client entries of an export. exportfs does not preserve their order, so
// overlapping networks with different access levels are split into disjoint ones. permit is the option that names
// the export's permit.
func kernelEntries(export Export, anyPort bool, permit string, hosts hostSpelling) ([]kernelEntry, error) {
	clients, err := disjoint(export.Clients, hosts)
	if err != nil {
		return nil, err
	}
	entries := make([]kernelEntry, 0, len(clients))
	for _, c := range clients {
		e := kernelEntry{client: c.Prefix.String()}
		if hosts == asAddresses {
			e.client = clientName(c.Prefix)
		}
		e.want = []string{"fsid=" + export.FSID, "sync", "no_subtree_check", permit}
		choose := func(yes bool, one, other string) {
			if !yes {
				one, other = other, one
			}
			e.want, e.deny = append(e.want, one), append(e.deny, other)
		}
		if export.Member {
			choose(true, "nohide", "hide")
		}
		choose(c.ReadOnly, "ro", "rw")
		choose(anyPort, "insecure", "secure")
		choose(export.Squash == SquashNone, "no_root_squash", "root_squash")
		choose(export.Squash == SquashAll, "all_squash", "no_all_squash")
		if export.Anonymous != nil { // exportfs keeps them as signed numbers
			e.want = append(e.want, fmt.Sprint("anonuid=", int32(export.Anonymous.UID)), fmt.Sprint("anongid=", int32(export.Anonymous.GID)))
		}
		e.options = strings.Join(append(slices.Clone(e.want), "sec=sys"), ",")
		entries = append(entries, e)
	}
	return entries, nil
}

func clientName(p netip.Prefix) string {
	if p.IsSingleIP() {
		return p.Addr().String()
	}
	return p.String()
}

// disjoint subtracts from each network the more specific networks that have another access level.
// clients must be sorted most specific first, and the result keeps that order.
func disjoint(clients []Client, hosts hostSpelling) ([]Client, error) {
	var out []Client
	listed := map[Client]bool{}
	for i, c := range clients {
		parts := halves(c.Prefix)
		for _, inner := range clients[:i] {
			preferred := hosts == asAddresses && inner.Prefix.IsSingleIP()
			if inner.ReadOnly == c.ReadOnly || preferred || !c.Prefix.Overlaps(inner.Prefix) {
				continue
			}
			var rest []netip.Prefix
			for _, p := range parts {
				rest = append(rest, without(p, inner.Prefix)...)
			}
			if parts = rest; len(parts) > maxKernelEntries {
				return nil, errOverlap
			}
		}
		for _, p := range parts {
			if part := (Client{Prefix: p, ReadOnly: c.ReadOnly}); !listed[part] {
				listed[part], out = true, append(out, part)
			}
		}
		if len(out) > maxKernelEntries {
			return nil, errOverlap
		}
	}
	return out, nil
}

// without returns the prefixes that cover p and not hole.
func without(p, hole netip.Prefix) []netip.Prefix {
	switch {
	case !p.Overlaps(hole):
		return []netip.Prefix{p}
	case hole.Bits() <= p.Bits():
		return nil
	}
	var rest []netip.Prefix
	for bits := p.Bits() + 1; bits <= hole.Bits(); bits++ {
		rest = append(rest, netip.PrefixFrom(flip(hole.Addr(), bits-1), bits).Masked())
	}
	return rest
}

// flip returns a with one bit inverted, counted from the most significant.
func flip(a netip.Addr, bit int) netip.Addr {
	raw := a.AsSlice()
	raw[bit/8] ^= 0x80 >> (bit % 8)
	out, _ := netip.AddrFromSlice(raw) // raw has a valid length
	return out
}

// kernelText returns the content of an export's file, in the format of exports(5).
func kernelText(mountpoint string, entries []kernelEntry) []byte {
	return []byte("# Written by the tarn agent, which owns this file: changes are lost.\n" + exportLine(mountpoint, entries))
}

// exportLine returns the exports(5) line for one directory, or "" if there are no entries.
func exportLine(dir string, entries []kernelEntry) string {
	if len(entries) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString(escapeSpaces(dir))
	for _, e := range entries {
		b.WriteString(" \\\n\t" + e.client + "(" + e.options + ")")
	}
	return b.String() + "\n"
}

// escapeSpaces escapes the spaces in a path for exports(5) and the kernel's control files.
func escapeSpaces(dir string) string { return strings.ReplaceAll(dir, " ", `\040`) }

// exportArgument returns the client:path argument for exportfs, with an IPv6 address in brackets.
func exportArgument(client, mountpoint string) string {
	if strings.Contains(client, ":") {
		addr, bits, cut := strings.Cut(client, "/")
		client = "[" + addr + "]"
		if cut {
			client += "/" + bits
		}
	}
	return client + ":" + mountpoint
}

// etabLine is one export in force.
type etabLine struct {
	path, client string
	options      []string
}

// etab is the table of exportfs, read once.
type etab []etabLine

// at returns the export options of mountpoint, by client.
func (t etab) at(mountpoint string) map[string][]string {
	have := map[string][]string{}
	for _, line := range t {
		if line.path == mountpoint {
			have[line.client] = line.options
		}
	}
	return have
}

// checkCrossmnt returns an error if a parent directory is exported with crossmnt, which exposes
// mountpoint to that export's clients.
func (t etab) checkCrossmnt(mountpoint string) error {
	for _, line := range t {
		above := strings.TrimSuffix(line.path, "/")
		if len(above) < len(mountpoint) && mountpoint[len(above)] == '/' && mountpoint[:len(above)] == above && slices.Contains(line.options, "crossmnt") {
			return fmt.Errorf("clients of %s reach %s through its export with crossmnt: give the other datasets below it exports of their own, and export %s without it (sharenfs=on has it, sharenfs=rw does not)", line.path, mountpoint, line.path)
		}
	}
	return nil
}

// shareClients returns the clients of a share and of its snapshots, as arguments for exportfs.
func (t etab) shareClients(mountpoint string) []string {
	return append(t.clientsOf(mountpoint), t.clientsOf(mountpoint+controlDir)...)
}

func (t etab) clientsOf(dir string) []string {
	var clients []string
	for client := range t.at(dir) {
		clients = append(clients, exportArgument(client, dir))
	}
	return clients
}

var errEtab = errors.New("not a line of exportfs")

// parseEtab reads the table that exportfs keeps: path, a tab, client(options).
func parseEtab(data []byte) (etab, error) {
	var all etab
	for line := range strings.Lines(string(data)) {
		line = strings.TrimRight(line, "\n")
		if line == "" {
			continue
		}
		path, rest, ok := strings.Cut(line, "\t")
		client, options, open := strings.Cut(rest, "(")
		options, closed := strings.CutSuffix(options, ")")
		if !ok || !open || !closed {
			return nil, fmt.Errorf("%w: %q", errEtab, line)
		}
		client = cmp.Or(client, "*") // from a line that has only a path
		all = append(all, etabLine{path: mounts.Unescape(path), client: mounts.Unescape(client), options: strings.Split(options, ",")})
	}
	return all, nil
}

// checkFSID requires the canonical form of a UUID: servers compare it as text.
func checkFSID(fsid string) error {
	id, err := uuid.Parse(fsid)
	if err != nil || id.String() != fsid {
		return fmt.Errorf("fsid %q is not a UUID in lower case", fsid)
	}
	return nil
}
