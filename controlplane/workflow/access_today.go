package workflow

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// today has the exports through which clients reach each dataset.
type today map[string][]*tarnv1.ForeignExport

// todayOf sorts the exports in force by dataset. For each client, an export of the dataset itself goes before one with
// crossmnt above it, and a nearer one of those before one further up.
func todayOf(exports []*tarnv1.ForeignExport) today {
	t := today{}
	exports = slices.DeleteFunc(slices.Clone(exports), (*tarnv1.ForeignExport).GetNotInForce)
	for _, e := range exports {
		for _, name := range e.GetDatasets() {
			t[name] = append(t[name], e)
		}
	}
	nearestFirst := func(a, b *tarnv1.ForeignExport) int { return cmp.Compare(len(b.GetPath()), len(a.GetPath())) }
	for _, e := range slices.SortedStableFunc(slices.Values(exports), nearestFirst) {
		for _, name := range e.GetCrossed() {
			if !slices.ContainsFunc(t[name], func(other *tarnv1.ForeignExport) bool { return shadows(other, e) }) {
				t[name] = append(t[name], e)
			}
		}
	}
	return t
}

// shadows reports whether a client that walks down from the export far meets the export near.
func shadows(near, far *tarnv1.ForeignExport) bool {
	if near.GetGrant().GetClient() == far.GetGrant().GetClient() {
		return near.GetPath() == far.GetPath() || isBelow(near.GetPath(), far.GetPath())
	}
	escapes := func(text string) bool { return !intercepts(near, far, prefixOf(text)) }
	return len(far.GetPrefixes()) > 0 && !slices.ContainsFunc(far.GetPrefixes(), escapes)
}

// intercepts reports whether all clients of p meet the export near when they walk down from the export far.
func intercepts(near, far *tarnv1.ForeignExport, p netip.Prefix) bool {
	return isBelow(near.GetPath(), far.GetPath()) && slices.ContainsFunc(near.GetPrefixes(), func(text string) bool {
		return prefixOf(text).Bits() <= p.Bits() && prefixOf(text).Overlaps(p)
	})
}

func isBelow(inner, outer string) bool {
	return inner != outer && strings.HasPrefix(inner, strings.TrimSuffix(outer, "/")+"/")
}

// grants returns the access to a dataset as its exports spell it, without repetitions.
func (t today) grants(dataset string) (all []*tarnv1.ClientGrant) {
	for _, e := range t[dataset] {
		if !slices.ContainsFunc(all, func(g *tarnv1.ClientGrant) bool { return proto.Equal(g, e.GetGrant()) }) {
			all = append(all, e.GetGrant())
		}
	}
	return all
}

// rules returns the access to a dataset as tarn's rules would give it, in which the longest prefix wins. In one export
// the first entry of the best rank that matches wins. A client with several ways has the wider access.
func (t today) rules(dataset string) map[netip.Prefix]*tarnv1.ClientGrant {
	all, earlier := map[netip.Prefix]*tarnv1.ClientGrant{}, map[string][]netip.Prefix{} // the latter by path
	byRank := func(a, b *tarnv1.ForeignExport) int { return cmp.Compare(rankOf(a), rankOf(b)) }
	for _, e := range slices.SortedStableFunc(slices.Values(t[dataset]), byRank) {
		for _, text := range e.GetPrefixes() {
			p := prefixOf(text)
			covers := func(outer netip.Prefix) bool { return outer.Bits() <= p.Bits() && outer.Overlaps(p) }
			first := func(near *tarnv1.ForeignExport) bool { return intercepts(near, e, p) }
			if slices.ContainsFunc(earlier[e.GetPath()], covers) || slices.ContainsFunc(t[dataset], first) {
				continue
			}
			earlier[e.GetPath()] = append(earlier[e.GetPath()], p)
			if had := all[p]; had == nil || had.GetReadOnly() && !e.GetGrant().GetReadOnly() {
				all[p] = e.GetGrant()
			}
		}
	}
	return all
}

// rank is the precedence of a kind of client in exports(5).
type rank int

const (
	rankHost    rank = iota
	rankNetwork      // also with /32
	rankAnybody
)

func rankOf(e *tarnv1.ForeignExport) rank {
	switch client := e.GetGrant().GetClient(); {
	case client == "*":
		return rankAnybody
	case strings.Contains(client, "/"):
		return rankNetwork
	}
	return rankHost
}

// mapping is the treatment of the clients' users, as values of extra specs.
type mapping struct{ squash, uid, gid string }

func defaultMapping() mapping {
	return mapping{"root", strconv.Itoa(extraspec.Nobody), strconv.Itoa(extraspec.Nobody)}
}

func mappingOf(g *tarnv1.ClientGrant) mapping {
	m := defaultMapping()
	if m.squash = g.GetSquash(); m.squash != "none" { // otherwise no user becomes the anonymous one
		m.uid, m.gid = fmt.Sprint(g.GetAnonuid()), fmt.Sprint(g.GetAnongid())
	}
	return m
}

// unsupported names the parts of the access to datasets that tarn's rules cannot give.
func (t today) unsupported(datasets []string) (all []string) {
	add := func(text string) {
		if text != "" && !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	for _, name := range datasets {
		mappings := map[mapping]bool{}
		for _, g := range t.grants(name) {
			if add(g.GetUnsupported()); g.GetClient() != "" {
				mappings[mappingOf(g)] = true
			}
		}
		if len(mappings) > 1 {
			add("squashing that differs between the clients of " + name)
		}
	}
	return all
}

// entry returns the entry of a request that names the clients of a dataset, and their mapping.
func (t today) entry(dataset string) (*tarnv1.ClientAccess, mapping) {
	a, m, rules := &tarnv1.ClientAccess{}, mapping{}, t.rules(dataset)
	for _, p := range slices.SortedFunc(maps.Keys(rules), netip.Prefix.Compare) {
		text := p.String()
		if p.IsSingleIP() {
			text = p.Addr().String()
		}
		if m = mappingOf(rules[p]); rules[p].GetReadOnly() {
			a.AllowRo = append(a.AllowRo, text)
		} else {
			a.Allow = append(a.Allow, text)
		}
	}
	return a, m
}

// keep returns the entries of a request that keep today's access to datasets. ofType is the mapping of the share's type.
// The clients and the mapping that most datasets have need no dataset's name.
func (t today) keep(root string, datasets []string, ofType mapping) (entries []*tarnv1.ClientAccess) {
	clients, mappings := map[string]*tarnv1.ClientAccess{}, map[string]mapping{}
	for _, name := range datasets {
		clients[name], mappings[name] = t.entry(name)
	}
	all, common := commonClients(root, datasets, clients), commonMapping(root, datasets, mappings)
	if common == (mapping{}) {
		return nil
	}
	entries = append(entries, withMapping(proto.CloneOf(all), common, ofType))
	for _, name := range datasets {
		own := &tarnv1.ClientAccess{}
		if !proto.Equal(clients[name], all) {
			own = proto.CloneOf(clients[name])
			own.NoClients = !hasClients(own)
		}
		if own = withMapping(own, cmp.Or(mappings[name], common), common); proto.Size(own) > 0 {
			own.Dataset, entries = name, append(entries, own)
		}
	}
	return entries
}

// commonClients returns the clients that more than half of the datasets have, the top one among them; or none.
func commonClients(root string, datasets []string, clients map[string]*tarnv1.ClientAccess) *tarnv1.ClientAccess {
	counts := map[string]int{}
	for _, name := range datasets {
		key := fmt.Sprint(clients[name].GetAllow(), clients[name].GetAllowRo())
		if counts[key]++; 2*counts[key] > len(datasets) && (clients[root] == nil || proto.Equal(clients[root], clients[name])) {
			return clients[name]
		}
	}
	return &tarnv1.ClientAccess{}
}

// commonMapping returns the mapping of the top dataset, or else the most frequent one. It is zero without clients.
func commonMapping(root string, datasets []string, mappings map[string]mapping) (most mapping) {
	counts := map[mapping]int{}
	for _, name := range datasets {
		if m := mappings[name]; m != (mapping{}) {
			if counts[m]++; counts[m] > counts[most] {
				most = m
			}
		}
	}
	return cmp.Or(mappings[root], most)
}

// withMapping adds to an entry the values in which a mapping differs from the one that it would have anyway.
func withMapping(a *tarnv1.ClientAccess, m, base mapping) *tarnv1.ClientAccess {
	if m.squash != base.squash {
		a.Squash = m.squash
	}
	if m.uid != base.uid {
		a.Anonuid = m.uid
	}
	if m.gid != base.gid {
		a.Anongid = m.gid
	}
	return a
}
