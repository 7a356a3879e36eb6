package identityv3

import (
	"cmp"
	"net/http"
	"net/url"
	"time"

	"tarn/controlplane/policy"
	tarnv1 "tarn/proto/tarn/v1"
)

// region is the region of all endpoints. Clients expect this name on a site with one region.
const region = "RegionOne"

func domain() object { return object{"id": "default", "name": "Default"} }

// tokenOf returns the response body that describes u's token, scoped to project unless that is "".
func tokenOf(r *http.Request, u *tarnv1.User, project string, methods []string) object {
	token := object{
		"methods": methods, "is_domain": false, "audit_ids": []string{u.GetId()},
		"user":      object{"id": u.GetId(), "name": cmp.Or(u.GetName(), u.GetId()), "domain": domain(), "password_expires_at": nil},
		"issued_at": stamp(time.Now()),
		// A user without an expiry time has a certificate. Certificates expire too, but are checked on
		// every new connection.
		"expires_at": stamp(time.Now().Add(time.Hour)),
	}
	if end := u.GetExpiresAt(); end != nil {
		token["expires_at"] = stamp(end.AsTime())
	}
	if project != "" {
		token["project"], token["roles"] = projectNamed(project), rolesOf(u)
		if !r.URL.Query().Has("nocatalog") {
			token["catalog"] = catalog(r, u, project)
		}
	}
	return object{"token": token}
}

func stamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000000Z") }

// projectNamed returns Keystone's description of a project. The name also serves as the id.
func projectNamed(name string) object {
	return object{"id": name, "name": name, "domain": domain(), "domain_id": "default", "enabled": true, "is_domain": false, "links": object{}}
}

// rolesOf returns the Keystone roles for u's role, including the implied lower ones.
func rolesOf(u *tarnv1.User) []object {
	names := []string{"reader"}
	switch u.GetRole() {
	case policy.RoleOperator:
		names = []string{"admin", "member", "reader"}
	case policy.RoleMember:
		names = []string{"member", "reader"}
	}
	var all []object
	for _, name := range names {
		all = append(all, object{"id": name, "name": name})
	}
	return all
}

// catalog returns the service catalog, with endpoints at the address that the client used. For an
// operator Manila's URL includes the project, because the token cannot carry that choice.
func catalog(r *http.Request, u *tarnv1.User, project string) []object {
	shares := origin(r) + "/v2"
	if u.GetRole() == policy.RoleOperator {
		shares += "/" + url.PathEscape(project)
	}
	return []object{
		service("identity", "keystone", origin(r)+"/v3"),
		service("sharev2", "manilav2", shares),
		service("shared-file-system", "manila", shares),
	}
}

func service(kind, name, address string) object {
	var endpoints []object
	for _, side := range []string{"public", "internal", "admin"} {
		endpoints = append(endpoints, object{"id": kind + "-" + side, "interface": side, "region": region, "region_id": region, "url": address})
	}
	return object{"id": kind, "type": kind, "name": name, "endpoints": endpoints}
}

// show describes the token in X-Subject-Token to a caller with a valid X-Auth-Token.
func (s *Server) show(w http.ResponseWriter, r *http.Request) error {
	if _, err := s.tokenOwner(r, r.Header.Get(authHeader)); err != nil {
		return err
	}
	u, err := s.tokenOwner(r, r.Header.Get(subjectHeader))
	if err == errBadLogin { //nolint:errorlint // compares with this exact value
		return missing("the token")
	}
	if err != nil {
		return err
	}
	project, err := scope{}.projectFor(u)
	if err != nil {
		return err
	}
	w.Header().Set(subjectHeader, r.Header.Get(subjectHeader))
	return write(w, http.StatusOK, tokenOf(r, u, project, []string{"password"}))
}

// logout refuses to revoke a token, because the token is also the user's password.
func (s *Server) logout(http.ResponseWriter, *http.Request) error {
	return &fault{code: http.StatusForbidden, message: "This token is the user's password as well: an operator ends it with `tarn user renew` or `tarn user revoke`."}
}
