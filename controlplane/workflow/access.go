package workflow

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// wantedAccess is the access that a request asks for.
type wantedAccess struct {
	root string
	// all is the entry without a dataset, and named has the others.
	all   *tarnv1.ClientAccess
	named map[string]*tarnv1.ClientAccess
}

func accessOf(req *tarnv1.ReplicateDatasetRequest) wantedAccess {
	w := wantedAccess{root: req.GetDataset(), all: &tarnv1.ClientAccess{Allow: slices.Clone(req.GetAllow())}, named: map[string]*tarnv1.ClientAccess{}}
	for _, entry := range req.GetAccess() {
		if name := entry.GetDataset(); name == "" || !req.GetRecursive() {
			proto.Merge(w.all, entry)
		} else {
			w.named[name] = cmp.Or(w.named[name], &tarnv1.ClientAccess{})
			proto.Merge(w.named[name], entry)
		}
	}
	w.all.Dataset = ""
	return w
}

// entries returns w as a value of ReplicateDatasetRequest.access.
func (w wantedAccess) entries() []*tarnv1.ClientAccess {
	all := []*tarnv1.ClientAccess{w.all}
	for _, name := range slices.Sorted(maps.Keys(w.named)) {
		all = append(all, w.named[name])
	}
	return all
}

func hasClients(a *tarnv1.ClientAccess) bool { return len(a.GetAllow())+len(a.GetAllowRo()) > 0 }

// namesClients reports whether an entry decides on the clients of its dataset.
func namesClients(a *tarnv1.ClientAccess) bool { return hasClients(a) || a.GetNoClients() }

// line returns the datasets from the one below the top down to a member. It is empty for other names.
func (w wantedAccess) line(dataset string) (names []string) {
	for name := dataset; strings.HasPrefix(name, w.root+"/"); name = path.Dir(name) {
		names = append(names, name)
	}
	slices.Reverse(names)
	return names
}

// clientsOf returns the entry with the clients of a dataset, which may be nil.
func (w wantedAccess) clientsOf(dataset string) *tarnv1.ClientAccess {
	switch {
	case namesClients(w.named[dataset]):
		return w.named[dataset]
	case namesClients(w.named[w.root]):
		return nil
	case len(w.line(dataset)) > 0:
		return w.clientsOf(path.Dir(dataset))
	}
	return w.all
}

// mappingSpecs returns the extra specs that decide as which users the clients of a dataset act.
func (w wantedAccess) mappingSpecs(dataset string) map[string]string {
	specs := w.groupSpecs()
	for _, name := range w.line(dataset) {
		maps.Copy(specs, specsOf(w.named[name]))
	}
	return specs
}

// groupSpecs returns the extra specs of the top dataset's share, which its members follow.
func (w wantedAccess) groupSpecs() map[string]string {
	specs := specsOf(w.all)
	maps.Copy(specs, w.ownSpecs(w.root))
	return specs
}

// ownSpecs returns the extra specs that a named dataset needs.
func (w wantedAccess) ownSpecs(dataset string) map[string]string {
	specs := specsOf(w.named[dataset])
	if namesClients(w.named[dataset]) {
		specs[extraspec.InheritRulesKey] = "false"
	}
	return specs
}

func specsOf(a *tarnv1.ClientAccess) map[string]string {
	specs := map[string]string{extraspec.SquashKey: a.GetSquash(), extraspec.AnonUIDKey: a.GetAnonuid(), extraspec.AnonGIDKey: a.GetAnongid()}
	maps.DeleteFunc(specs, func(_, value string) bool { return value == "" })
	return specs
}

// members returns the named datasets below the top one.
func (w wantedAccess) members() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(w.named)), func(name string) bool { return name == w.root })
}

// grantAccess gives a share and its members their extra specs and access rules. The rules of the top dataset come last,
// so that no member has them before it has its own.
func (r *replication) grantAccess(ctx context.Context, out *tarnv1.ReplicateDatasetResponse) error {
	w, top := accessOf(r.req), out.GetShare()
	if err := r.setSpecs(ctx, top, w.groupSpecs()); err != nil {
		return err
	}
	members, err := r.namedMembers(ctx, top, w)
	if err != nil {
		return err
	}
	for _, name := range w.members() {
		if members[name].GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			out.AwaitedDatasets = append(out.AwaitedDatasets, name)
			continue
		}
		if err := r.setSpecs(ctx, members[name], w.ownSpecs(name)); err != nil {
			return err
		}
		if err := r.allow(ctx, members[name], w.named[name], out); err != nil {
			return err
		}
	}
	if len(out.GetAwaitedDatasets()) > 0 {
		return nil
	}
	return r.allow(ctx, top, w.clientsOf(w.root), out)
}

// namedMembers returns the members of a group by dataset, if the request names any.
func (r *replication) namedMembers(ctx context.Context, group *tarnv1.Share, w wantedAccess) (map[string]*tarnv1.Share, error) {
	if len(w.members()) == 0 {
		return nil, nil
	}
	all, err := client.All(ctx, r.api.Shares.ListShares, &tarnv1.ListSharesRequest{GroupId: group.GetId(), AllProjects: true}, (*tarnv1.ListSharesResponse).GetShares)
	byDataset := map[string]*tarnv1.Share{}
	for _, m := range all {
		byDataset[w.root+"/"+m.GetMemberName()] = m
	}
	return byDataset, err
}

// checkNamedMembers refuses a request for an existing group that names a dataset which is no member, or whose rules
// would stay against the request.
func (r *replication) checkNamedMembers(ctx context.Context, group *tarnv1.Share) error {
	w := accessOf(r.req)
	members, err := r.namedMembers(ctx, group, w)
	for _, name := range w.members() {
		if err == nil && members[name] == nil {
			return refuse(connect.CodeInvalidArgument, "%s is no member of the group", name).next("`tarn group show %s` lists the members", group.GetId())
		}
		err = cmp.Or(err, r.checkOwnRules(ctx, members[name], w.named[name]))
	}
	return err
}

// checkOwnRules refuses an entry that a rule of the member contradicts. A repeated request neither removes nor raises one.
func (r *replication) checkOwnRules(ctx context.Context, member *tarnv1.Share, a *tarnv1.ClientAccess) error {
	have, err := r.api.AccessRules.ListAccessRules(ctx, &tarnv1.ListAccessRulesRequest{ShareId: member.GetId()})
	for _, rule := range have.GetAccessRules() {
		writes := slices.ContainsFunc(a.GetAllow(), func(to string) bool { return samePrefix(to, rule.GetAccessTo()) })
		if !rule.GetDenied() && (a.GetNoClients() || writes && rule.GetAccessLevel() == tarnv1.AccessLevel_ACCESS_LEVEL_RO) {
			return refused(cause.Conflict, "%s has another rule for %s", a.GetDataset(), rule.GetAccessTo()).
				next("`tarn access deny %s %s` removes it; then repeat the command", member.GetId(), rule.GetAccessTo())
		}
	}
	return err
}

// setSpecs makes extra specs the share's own, unless they are already.
func (r *replication) setSpecs(ctx context.Context, s *tarnv1.Share, specs map[string]string) error {
	maps.DeleteFunc(specs, func(key, value string) bool {
		return s.GetExtraSpecs()[key] == value && slices.Contains(s.GetOwnSpecKeys(), key)
	})
	if len(specs) == 0 {
		return nil
	}
	_, err := r.api.Shares.SetShareSpecs(ctx, &tarnv1.SetShareSpecsRequest{Id: s.GetId(), ExtraSpecs: specs})
	return err
}

// allow makes the access rules of an entry, and adds the new and the changed ones to out. The read-only ones come first,
// since one may be an exception to a wider rule.
func (r *replication) allow(ctx context.Context, s *tarnv1.Share, a *tarnv1.ClientAccess, out *tarnv1.ReplicateDatasetResponse) error {
	for i, to := range slices.Concat(a.GetAllowRo(), a.GetAllow()) {
		req := &tarnv1.AllowAccessRequest{ShareId: s.GetId(), AccessType: "ip", AccessTo: to, AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}
		readOnly := i < len(a.GetAllowRo())
		if readOnly {
			req.AccessLevel = tarnv1.AccessLevel_ACCESS_LEVEL_RO
		}
		rule, err := r.api.AccessRules.AllowAccess(ctx, req)
		exists := connect.CodeOf(err) == connect.CodeAlreadyExists
		if exists && readOnly {
			rule, err = r.makeReadOnly(ctx, s, to)
		}
		if err != nil && (readOnly || !exists) {
			return err
		}
		if err == nil && rule != nil {
			out.AccessRules = append(out.AccessRules, rule)
		}
	}
	return nil
}

// makeReadOnly lowers a client's existing rule. It returns nil if that is read-only already.
func (r *replication) makeReadOnly(ctx context.Context, s *tarnv1.Share, to string) (*tarnv1.AccessRule, error) {
	have, err := r.api.AccessRules.ListAccessRules(ctx, &tarnv1.ListAccessRulesRequest{ShareId: s.GetId()})
	for _, rule := range have.GetAccessRules() {
		if samePrefix(rule.GetAccessTo(), to) && !rule.GetDenied() && rule.GetAccessLevel() != tarnv1.AccessLevel_ACCESS_LEVEL_RO {
			return r.api.AccessRules.UpdateAccessRule(ctx, &tarnv1.UpdateAccessRuleRequest{Id: rule.GetId(), AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RO})
		}
	}
	return nil, err
}

func samePrefix(a, b string) bool { return prefixOf(a) == prefixOf(b) }

// prefixOf returns the prefix of a rule's client. The gate has checked its text.
func prefixOf(client string) netip.Prefix {
	if !strings.Contains(client, "/") {
		address, _ := netip.ParseAddr(client)
		return netip.PrefixFrom(address.Unmap(), address.Unmap().BitLen())
	}
	prefix, _ := netip.ParsePrefix(client)
	return prefix
}
