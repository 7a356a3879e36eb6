package identityv3

import (
	"cmp"
	"net/http"

	"tarn/controlplane/policy"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// The handlers in this file let clients resolve the names of projects and users to ids.

func catalogOf(r *http.Request, u *tarnv1.User) (object, error) {
	project, err := scope{}.projectFor(u)
	return object{"catalog": catalog(r, u, project), "links": links(r)}, err
}

// projectsOf lists the user's project. For an operator it lists any project that the query names.
func projectsOf(r *http.Request, u *tarnv1.User) (object, error) {
	own, err := scope{}.projectFor(u)
	wanted := cmp.Or(r.URL.Query().Get("name"), own)
	if wanted != own && u.GetRole() != policy.RoleOperator {
		return object{"projects": []object{}, "links": links(r)}, err
	}
	return object{"projects": []object{projectNamed(wanted)}, "links": links(r)}, err
}

func projectOf(r *http.Request, u *tarnv1.User) (object, error) {
	id := r.PathValue("id")
	if id != u.GetProjectId() && u.GetRole() != policy.RoleOperator {
		return nil, missing("project " + id)
	}
	return object{"project": projectNamed(id)}, nil
}

func links(r *http.Request) object {
	return object{"self": origin(r) + r.URL.Path, "next": nil, "previous": nil}
}

// users lists the users that the caller may see, filtered by the query parameter name.
func (s *Server) users(w http.ResponseWriter, r *http.Request) error {
	all, err := s.find(r, r.URL.Query().Get("name"))
	if err != nil {
		return err
	}
	return write(w, http.StatusOK, object{"users": all, "links": links(r)})
}

func (s *Server) user(w http.ResponseWriter, r *http.Request) error {
	all, err := s.find(r, r.PathValue("id"))
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return missing("user " + r.PathValue("id"))
	}
	return write(w, http.StatusOK, object{"user": all[0]})
}

// find returns the unrevoked users whose name or id is ref, or all of them if ref is "".
func (s *Server) find(r *http.Request, ref string) ([]object, error) {
	token := r.Header.Get(authHeader)
	if _, err := s.tokenOwner(r, token); err != nil {
		return nil, err
	}
	var list tarnv1.ListUsersResponse
	if err := s.call(r, token, tarnv1connect.OperatorServiceListUsersProcedure, &tarnv1.ListUsersRequest{}, &list); err != nil {
		return nil, err
	}
	all := []object{}
	for _, u := range list.GetUsers() {
		if u.GetRevokedAt() == nil && (ref == "" || ref == u.GetName() || ref == u.GetId()) {
			all = append(all, object{"id": u.GetId(), "name": u.GetName(), "domain_id": "default", "enabled": true, "links": object{}})
		}
	}
	return all, nil
}
