package foreign

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// isOn reports whether an option stands among the options, and after its opposite.
func isOn(options []string, option, opposite string) bool {
	for _, o := range slices.Backward(options) {
		if o == option || o == opposite {
			return o == option
		}
	}
	return false
}

func crossesMounts(options []string) bool { return isOn(options, "crossmnt", "nocrossmnt") }

func isNFS4Root(options []string) bool {
	return slices.Contains(options, "fsid=0") || slices.Contains(options, "fsid=root")
}

// grantOf returns the access that the options of exports(5) give to a client.
func grantOf(client string, options []string) *tarnv1.ClientGrant {
	g := &tarnv1.ClientGrant{
		Client: client, ReadOnly: !isOn(options, "rw", "ro"), AnyPort: isOn(options, "insecure", "secure"),
		Squash: "root", Anonuid: extraspec.Nobody, Anongid: extraspec.Nobody, Unsupported: unsupportedClient(client),
	}
	if isOn(options, "all_squash", "no_all_squash") {
		g.Squash = "all"
	} else if isOn(options, "no_root_squash", "root_squash") {
		g.Squash = "none"
	}
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "anonuid":
			g.Anonuid = idOf(value)
		case "anongid":
			g.Anongid = idOf(value)
		default:
			g.Unsupported = cmp.Or(g.GetUnsupported(), unsupportedOption(name, value))
		}
	}
	return g
}

// settledOptions are the options that tarn's exports have, too, or whose effect the comparison of access shows.
var settledOptions = strings.Fields(`ro rw sync wdelay hide nohide crossmnt nocrossmnt secure insecure
	root_squash no_root_squash all_squash no_all_squash anonuid anongid squash_uids squash_gids sec xprtsec refer
	no_subtree_check secure_locks auth_nlm acl no_pnfs fsid mountpoint mp`)

// maxEndingOptions limits ForeignExport.ending_options.
const maxEndingOptions = 16

// endingOptions returns the other options.
func endingOptions(options []string) (all []string) {
	for _, option := range options {
		name, _, _ := strings.Cut(option, "=")
		isName := strings.Trim(name, "0123456789-") != "" // the ids of squash_uids have commas, too
		if isName && !slices.Contains(settledOptions, name) && !slices.Contains(all, option) {
			all = append(all, option)
		}
	}
	return all[:min(len(all), maxEndingOptions)]
}

// idOf reads an id, which exportfs also takes and prints as a negative number.
func idOf(text string) uint32 {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return extraspec.Nobody
	}
	return uint32(id)
}

func unsupportedOption(name, value string) string {
	switch option := name + "=" + value; {
	case name == "sec" && strings.Contains(value, "krb5"):
		return "Kerberos (" + option + ")"
	case name == "xprtsec" && !strings.Contains(value, "none"):
		return "TLS (" + option + ")"
	case name == "sec" && !strings.Contains(value, "sys"), name == "refer", name == "squash_uids", name == "squash_gids":
		return "the option " + option
	}
	return ""
}

func unsupportedClient(client string) string {
	switch {
	case strings.HasPrefix(client, "gss/"):
		return "Kerberos (" + client + ")"
	case strings.HasPrefix(client, "@"):
		return "the netgroup " + client
	case client != "*" && strings.ContainsAny(client, "*?["):
		return "the wildcard " + client
	}
	return ""
}

// Resolver returns the addresses of a host's name.
type Resolver func(ctx context.Context, network, host string) ([]netip.Addr, error)

// AddPrefixes sets the prefixes of the exports. A name without an address is unsupported.
func AddPrefixes(ctx context.Context, exports []*tarnv1.ForeignExport, resolve Resolver) {
	known := map[string][]string{}
	for _, e := range exports {
		client := e.GetGrant().GetClient()
		if client == "" || unsupportedClient(client) != "" {
			continue
		}
		if _, asked := known[client]; !asked {
			known[client] = prefixesOf(ctx, client, resolve)
		}
		if e.Prefixes = known[client]; len(e.GetPrefixes()) == 0 {
			e.Grant.Unsupported = cmp.Or(e.GetGrant().GetUnsupported(), "the client "+client+", whose address is not known")
		}
	}
}

func prefixesOf(ctx context.Context, client string, resolve Resolver) (all []string) {
	if client == "*" {
		return []string{"0.0.0.0/0", "::/0"}
	}
	if address, mask, isNetwork := strings.Cut(client, "/"); isNetwork {
		if dotted, err := netip.ParseAddr(mask); err == nil {
			bits, contiguous := net.IPMask(dotted.AsSlice()).Size()
			if mask = strconv.Itoa(bits); contiguous == 0 {
				return nil
			}
		}
		if prefix, err := netip.ParsePrefix(address + "/" + mask); err == nil {
			return []string{prefix.Masked().String()}
		}
		return nil
	}
	if address, err := netip.ParseAddr(client); err == nil {
		return []string{address.String()}
	}
	addresses, _ := resolve(ctx, "ip", client) // the caller names a client without addresses
	for _, address := range addresses {
		all = append(all, address.Unmap().WithZone("").String())
	}
	slices.Sort(all)
	return slices.Compact(all)
}
