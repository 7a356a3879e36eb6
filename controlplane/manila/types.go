package manila

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

func typeRoutes() []route {
	return []route{
		{"GET types", span{}, listTypes},
		{"GET types/default", span{}, showDefaultType},
		{"GET types/*", span{}, showType},
		{"POST types", span{}, createType},
		{"PUT types/*", since(50), updateType},
		{"DELETE types/*", span{}, deleteType},
		{"POST types/*/action", span{}, actions(
			action{"addProjectAccess", span{}, func(ctx context.Context, c *call, o *object) (reply, error) {
				return projectAccess(ctx, c, o, c.api.types.AddProjectAccess)
			}},
			action{"removeProjectAccess", span{}, func(ctx context.Context, c *call, o *object) (reply, error) {
				return projectAccess(ctx, c, o, c.api.types.RemoveProjectAccess)
			}},
		)},
		{"GET types/*/os-share-type-access", span{until: 6}, forOperators(listProjectAccess)},
		{"GET types/*/share_type_access", span{}, forOperators(listProjectAccess)},
		{"GET types/*/extra_specs", span{}, listSpecs},
		{"POST types/*/extra_specs", span{}, setSpecs},
		{"GET types/*/extra_specs/*", span{}, showSpec},
		{"PUT types/*/extra_specs/*", span{}, setSpec},
		{"DELETE types/*/extra_specs/*", span{}, unsetSpec},
	}
}

// requiredSpec is the extra spec that every share type must have.
const requiredSpec = extraspec.ServersKey

type shareType = *tarnv1.ShareType

var typeView = view[shareType]{
	{name: "id", of: func(_ *call, t shareType) any { return t.GetId() }},
	{name: "name", of: func(_ *call, t shareType) any { return t.GetName() }},
	{name: "extra_specs", of: func(_ *call, t shareType) any { return t.GetExtraSpecs() }},
	{name: "required_extra_specs", of: func(_ *call, t shareType) any {
		return map[string]string{requiredSpec: t.GetExtraSpecs()[requiredSpec]}
	}},
	{name: "os-share-type-access:is_public", until: 6, of: func(_ *call, t shareType) any { return t.GetIsPublic() }},
	{name: "share_type_access:is_public", span: since(7), of: func(_ *call, t shareType) any { return t.GetIsPublic() }},
	{name: "description", span: since(41), of: func(_ *call, t shareType) any { return orNull(t.GetDescription()) }},
	{name: "is_default", span: since(46), of: func(_ *call, t shareType) any { return t.GetIsDefault() }},
}

// typeReply returns a response with the type under both of Manila's keys, share_type and volume_type.
func typeReply(c *call, t shareType, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	one := typeView.append(nil, c, t)
	b := append(append([]byte(`{"share_type":`), one...), `,"volume_type":`...)
	return reply{http.StatusOK, append(append(b, one...), '}')}, nil
}

func listTypes(ctx context.Context, c *call) (reply, error) {
	public, all := c.publicTypes()
	q := query{c: c}
	specs := q.pairs("extra_specs")
	zones := zoneList(specs[zonesSpec])
	delete(specs, zonesSpec)
	limit, offset, err := c.window()
	if err = cmp.Or(err, q.err); err != nil {
		return reply{}, err
	}
	found, _, err := listing[shareType]{
		keep: func(t shareType) bool {
			given := slices.Contains(t.GetProjectAccess(), cmp.Or(c.project, c.who.Project))
			return (all || t.GetIsPublic() == public || public && given) && contains(t.GetExtraSpecs(), specs) && allowsZones(t, zones)
		},
		next: func(limit int32, token string) ([]shareType, string, int32, error) {
			page, err := c.api.types.ListShareTypes(ctx, &tarnv1.ListShareTypesRequest{Limit: limit, PageToken: token})
			return page.GetShareTypes(), page.GetNextPageToken(), 0, err
		},
	}.read(limit, offset)
	if err != nil {
		return reply{}, err
	}
	list := typeView.appendAll(nil, c, found)
	b := append(append([]byte(`{"share_types":`), list...), `,"volume_types":`...)
	return reply{http.StatusOK, append(append(b, list...), '}')}, nil
}

const zonesSpec = extraspec.ZonesKey

// zoneList reads the extra spec availability_zones.
func zoneList(text string) (zones []string) {
	for zone := range strings.SplitSeq(text, ",") {
		if zone = strings.TrimSpace(zone); zone != "" {
			zones = append(zones, zone)
		}
	}
	return zones
}

// allowsZones reports whether shares of the type t may be placed in each of the zones.
func allowsZones(t shareType, zones []string) bool {
	allowed := zoneList(t.GetExtraSpecs()[zonesSpec])
	return len(allowed) == 0 || !slices.ContainsFunc(zones, func(zone string) bool { return !slices.Contains(allowed, zone) })
}

// specs returns the request's extra specs, with availability_zones normalized as Manila stores it.
func (o *object) specs() map[string]string {
	specs := o.pairs("extra_specs")
	if zones := zoneList(specs[zonesSpec]); len(zones) > 0 {
		specs[zonesSpec] = strings.Join(zones, ",")
	}
	return specs
}

// publicTypes parses the filter is_public. all is true if the list is not filtered, which always holds
// for callers who are not operators.
func (c *call) publicTypes() (public, all bool) {
	text := c.query.Get("is_public")
	if !c.who.Operator || strings.EqualFold(text, "all") || strings.EqualFold(text, "none") {
		return false, true
	}
	public, ok := parseBool(text)
	return public || !ok, false
}

func showDefaultType(ctx context.Context, c *call) (reply, error) {
	page, err := c.api.types.ListShareTypes(ctx, &tarnv1.ListShareTypesRequest{})
	for _, t := range page.GetShareTypes() {
		if t.GetIsDefault() {
			return typeReply(c, t, nil)
		}
	}
	if err == nil {
		err = refuse(http.StatusNotFound, "Default share type has not been configured.")
	}
	return reply{}, err
}

func showType(ctx context.Context, c *call) (reply, error) {
	t, err := c.api.types.GetShareType(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return typeReply(c, t, err)
}

func createType(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("share_type", "volume_type")
	if err != nil {
		return reply{}, err
	}
	public := true
	for _, key := range []string{"os-share-type-access:is_public", "share_type_access:is_public"} {
		if o.has(key) {
			public = o.flag(key)
		}
	}
	req := &tarnv1.CreateShareTypeRequest{Name: o.requiredText("name"), Description: o.text("description"), ExtraSpecs: o.specs(), IsPublic: &public}
	if specs := req.GetExtraSpecs(); c.version < 24 && specs != nil {
		specs[extraspec.SnapshotsKey] = cmp.Or(specs[extraspec.SnapshotsKey], "True")
	}
	if o.err != nil {
		return reply{}, o.err
	}
	t, err := c.api.types.CreateShareType(ctx, req)
	return typeReply(c, t, err)
}

func updateType(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("share_type")
	if err != nil {
		return reply{}, err
	}
	req := &tarnv1.UpdateShareTypeRequest{Id: c.vars[0], Name: o.optionalText("name"), Description: o.optionalText("description")}
	if o.has("share_type_access:is_public") {
		public := o.flag("share_type_access:is_public")
		req.IsPublic = &public
	}
	if o.err != nil {
		return reply{}, o.err
	}
	t, err := c.api.types.UpdateShareType(ctx, req)
	return typeReply(c, t, err)
}

func deleteType(ctx context.Context, c *call) (reply, error) {
	_, err := c.api.types.DeleteShareType(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return accepted(err)
}

func projectAccess(ctx context.Context, c *call, o *object, do func(context.Context, *tarnv1.ProjectAccessRequest) (shareType, error)) (reply, error) {
	req := &tarnv1.ProjectAccessRequest{Id: c.vars[0], ProjectId: o.requiredText("project")}
	if o.err != nil {
		return reply{}, o.err
	}
	_, err := do(ctx, req)
	if err != nil && c.who.Operator {
		if t, _ := c.api.types.GetShareType(ctx, &tarnv1.GetRequest{Id: req.GetId()}); t.GetIsPublic() {
			err = refuse(http.StatusConflict, "Share type %s is public: every project may use it.", req.GetId())
		}
	}
	return accepted(err)
}

func listProjectAccess(ctx context.Context, c *call) (reply, error) {
	t, err := c.api.types.GetShareType(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	if err == nil && t.GetIsPublic() {
		err = refuse(http.StatusNotFound, "Access list not available for public share types.")
	}
	return replyMany(c, "share_type_access", view[string]{
		{name: "share_type_id", of: func(*call, string) any { return t.GetId() }},
		{name: "project_id", of: func(_ *call, project string) any { return project }},
	}, t.GetProjectAccess(), err)
}

func listSpecs(ctx context.Context, c *call) (reply, error) {
	t, err := c.api.types.GetShareType(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return pairsReply("extra_specs", t.GetExtraSpecs(), err)
}

func showSpec(ctx context.Context, c *call) (reply, error) {
	t, err := c.api.types.GetShareType(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	value, ok := t.GetExtraSpecs()[c.vars[1]]
	if err == nil && !ok {
		err = refuse(http.StatusNotFound, "Share type %s has no extra spec %s.", c.vars[0], c.vars[1])
	}
	return reply{http.StatusOK, appendPairs(nil, map[string]string{c.vars[1]: value})}, err
}

func setSpecs(ctx context.Context, c *call) (reply, error) {
	fields, err := c.fields()
	if err != nil {
		return reply{}, err
	}
	o := &object{fields: fields}
	specs := o.specs()
	if o.err != nil {
		return reply{}, o.err
	}
	_, err = c.api.types.SetExtraSpecs(ctx, &tarnv1.SetExtraSpecsRequest{Id: c.vars[0], ExtraSpecs: specs})
	return pairsReply("extra_specs", specs, err)
}

func setSpec(ctx context.Context, c *call) (reply, error) {
	fields, err := c.fields()
	if err != nil {
		return reply{}, err
	}
	o := &object{fields: map[string]any{"extra_specs": fields}}
	specs := o.specs()
	if _, ok := specs[c.vars[1]]; !ok || len(specs) != 1 {
		o.fail(c.vars[1], "the body has to have the key of the path, and no other")
	}
	if o.err != nil {
		return reply{}, o.err
	}
	_, err = c.api.types.SetExtraSpecs(ctx, &tarnv1.SetExtraSpecsRequest{Id: c.vars[0], ExtraSpecs: specs})
	return reply{http.StatusOK, appendPairs(nil, specs)}, err
}

func unsetSpec(ctx context.Context, c *call) (reply, error) {
	if c.vars[1] == requiredSpec {
		return reply{}, refuse(http.StatusForbidden, "Extra spec %s is required and cannot be deleted.", requiredSpec)
	}
	if _, err := showSpec(ctx, c); err != nil {
		return reply{}, err
	}
	_, err := c.api.types.UnsetExtraSpecs(ctx, &tarnv1.UnsetExtraSpecsRequest{Id: c.vars[0], Keys: []string{c.vars[1]}})
	return accepted(err)
}
