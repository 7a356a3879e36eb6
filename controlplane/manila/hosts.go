package manila

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"

	tarnv1 "tarn/proto/tarn/v1"
)

// serviceRoutes returns the routes of Manila's services, which in tarn are the hosts' agents.

func serviceRoutes() []route {
	return append(withOldPath("os-services", "services",
		route{"GET services", since(7), listServices},
		route{"PUT services/enable", since(7), enableService},
		route{"PUT services/disable", since(7), disableService},
	), route{"POST services/ensure-shares", since(86), ensureShares})
}

type host = *tarnv1.Host

const shareBinary = "manila-share"

var serviceDetail = view[host]{
	{name: "id", of: func(_ *call, h host) any { return numberOf(h) }},
	{name: "binary", of: func(*call, host) any { return shareBinary }},
	{name: "host", of: func(_ *call, h host) any { return backendOf(h) }},
	{name: "zone", of: func(_ *call, h host) any { return h.GetAvailabilityZone() }},
	{name: "status", of: func(_ *call, h host) any {
		if !isDisabled(h) {
			return "enabled"
		}
		return "disabled"
	}},
	{name: "state", of: func(_ *call, h host) any { return hostStates[h.GetState()] }},
	{name: "updated_at", of: func(_ *call, h host) any { return cmp.Or(h.GetLastReportAt(), h.GetUpdatedAt()) }},
	{name: "disabled_reason", span: since(83), of: func(_ *call, h host) any { return orNull(h.GetDisabledReason()) }},
	{name: "ensuring", span: since(86), of: func(*call, host) any { return false }},
}

var serviceSummary = serviceDetail.pick("host", "binary", "status", "disabled_reason", "ensuring").with(
	field[host]{name: "disabled", until: 82, of: func(_ *call, h host) any { return isDisabled(h) }})

func isDisabled(h host) bool {
	return h.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED || h.GetEvacuated()
}

var hostStates = enumNames(tarnv1.HostState_name, "HOST_STATE_")

func backendOf(h host) string {
	if h.GetBackend() == "" {
		return h.GetName()
	}
	return h.GetName() + "@" + h.GetBackend()
}

// numberOf derives an integer from a host's id, because clients accept only integers as ids of
// services.
func numberOf(h host) int64 {
	n, err := strconv.ParseInt(h.GetId()[:min(7, len(h.GetId()))], 16, 64)
	if err != nil {
		return 0
	}
	return n
}

func listServices(ctx context.Context, c *call) (reply, error) {
	found, err := c.api.hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	filters := []string{"host", "binary", "zone", "status", "state"}
	if c.version >= 93 {
		filters = append(filters, "ensuring")
	}
	return replyMany(c, "services", serviceDetail, slices.DeleteFunc(found.GetHosts(), serviceDetail.excludes(c, filters...)), err)
}

// findService returns the host that a request identifies by Manila's host@backend and binary.
func findService(ctx context.Context, c *call, name, binary string) (host, error) {
	found, err := c.api.hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(found.GetHosts(), func(h host) bool { return backendOf(h) == name })
	if i < 0 || binary != shareBinary {
		return nil, refuse(http.StatusNotFound, "Could not find binary %s on host %s.", binary, name)
	}
	return found.GetHosts()[i], nil
}

func enableService(ctx context.Context, c *call) (reply, error) {
	_, h, err := namedService(ctx, c)
	if err == nil {
		h, err = c.api.hosts.EnableHost(ctx, &tarnv1.GetRequest{Id: h.GetId()})
	}
	return serviceReply(c, h, err)
}

func disableService(ctx context.Context, c *call) (reply, error) {
	reason, h, err := namedService(ctx, c)
	if err == nil {
		reason = cmp.Or(reason, "disabled through Manila's API")
		h, err = c.api.hosts.DisableHost(ctx, &tarnv1.DisableHostRequest{Id: h.GetId(), Reason: reason})
	}
	return serviceReply(c, h, err)
}

func namedService(ctx context.Context, c *call) (reason string, h host, err error) {
	fields, err := c.fields()
	if err != nil {
		return "", nil, err
	}
	o := &object{fields: fields}
	if c.version < 83 {
		o.reject("disabled_reason", "it exists since version 2.83")
	}
	name, binary, reason := o.requiredText("host"), o.requiredText("binary"), o.text("disabled_reason")
	if o.err != nil {
		return "", nil, o.err
	}
	h, err = findService(ctx, c, name, binary)
	return reason, h, err
}

func serviceReply(c *call, h host, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	return reply{http.StatusOK, serviceSummary.append(nil, c, h)}, nil
}

// ensureShares only checks that the host exists, because agents reconcile their exports continuously.
func ensureShares(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("ensure_shares")
	if err != nil {
		return reply{}, err
	}
	name := o.requiredText("host")
	if o.err != nil {
		return reply{}, o.err
	}
	_, err = findService(ctx, c, name, shareBinary)
	return accepted(err)
}
