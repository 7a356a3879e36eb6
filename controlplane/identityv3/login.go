package identityv3

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"tarn/controlplane/policy"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// maxBody is the maximum size of a request body in bytes, the same as Keystone's.
	maxBody  = 114_688
	bodyTime = 5 * time.Second
	// defaultProject is the project of operators who do not name one.
	defaultProject = "default"
)

// authentication is the body of a login request. Domains are ignored, since there is only one.
type authentication struct {
	Auth struct {
		Identity struct {
			Methods  []string `json:"methods"`
			Password struct {
				User struct {
					named
					Password string `json:"password"`
				} `json:"user"`
			} `json:"password"`
			Token struct {
				ID string `json:"id"`
			} `json:"token"`
			Credential struct {
				named
				User   named  `json:"user"`
				Secret string `json:"secret"`
			} `json:"application_credential"`
		} `json:"identity"`
		Scope scope `json:"scope"`
	} `json:"auth"`
}

// named refers to a user or project by id, by name or by both.
type named struct {
	ID   string `json:"id"`
	Name string `json:"name"`
}

// matches reports whether every non-empty field of n identifies u.
func (n named) matches(u *tarnv1.User) bool {
	return (n.ID == "" || n.ID == u.GetId() || n.ID == u.GetName()) && (n.Name == "" || n.Name == u.GetName())
}

// scope is the project for which a login requests a token.
type scope struct {
	// given is set if the client named a scope, or explicitly asked for an unscoped token.
	given   bool
	project named
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *scope) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	s.given = true
	if string(data) == `"unscoped"` {
		return nil
	}
	var kinds struct {
		Project *named `json:"project"`
	}
	if err := json.Unmarshal(data, &kinds); err != nil {
		return err
	}
	if kinds.Project == nil {
		return &fault{code: http.StatusUnauthorized, message: "A scope is a project here: there are no domains, systems and trusts."}
	}
	s.project = *kinds.Project
	return nil
}

// projectFor returns the project that u's token gets, or "" for an unscoped token. Only operators may
// choose a project other than their own.
func (s scope) projectFor(u *tarnv1.User) (string, error) {
	own := u.GetProjectId()
	if u.GetRole() == policy.RoleOperator {
		own = cmp.Or(own, defaultProject)
	}
	if !s.given {
		return own, nil
	}
	wanted := cmp.Or(s.project.ID, s.project.Name)
	if wanted == "" || wanted == own || u.GetRole() == policy.RoleOperator {
		return wanted, nil
	}
	return "", unauthorized(fmt.Sprintf("User %s works in project %q, and in no other.", u.GetName(), own))
}

// login handles POST /v3/auth/tokens. If the secret is a valid token of the named user, it returns
// that same token.
func (s *Server) login(w http.ResponseWriter, r *http.Request) error {
	right, wait, err := s.Guess(r.RemoteAddr)
	if err != nil {
		return &fault{code: http.StatusTooManyRequests, message: err.Error(), retry: strconv.Itoa(wait)}
	}
	// The error is ignored: only a ResponseWriter without a connection lacks deadlines.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTime))
	var a authentication
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&a); err != nil {
		return badBody(err)
	}
	secret, of, err := a.secret()
	if err != nil {
		return err
	}
	u, err := s.tokenOwner(r, secret)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(of, func(n named) bool { return !n.matches(u) }) {
		return errBadLogin
	}
	right()
	project, err := a.Auth.Scope.projectFor(u)
	if err != nil {
		return err
	}
	w.Header().Set(subjectHeader, secret)
	return write(w, http.StatusCreated, tokenOf(r, u, project, a.Auth.Identity.Methods))
}

// secret returns the secret of the login, and the names and ids that the client gave for its owner.
func (a *authentication) secret() (secret string, of []named, err error) {
	i := a.Auth.Identity
	if len(i.Methods) != 1 {
		return "", nil, &fault{code: http.StatusBadRequest, message: "auth.identity.methods is a list of one method: password, application_credential or token."}
	}
	switch i.Methods[0] {
	case "password":
		secret, of = i.Password.User.Password, []named{i.Password.User.named}
	case "application_credential":
		secret, of = i.Credential.Secret, []named{i.Credential.named, i.Credential.User}
	case "token":
		return i.Token.ID, nil, nil
	default:
		return "", nil, unauthorized(fmt.Sprintf("Method %q is not supported: use password, application_credential or token.", i.Methods[0]))
	}
	if !slices.ContainsFunc(of, func(n named) bool { return n != named{} }) {
		return "", nil, &fault{code: http.StatusBadRequest, message: "The name or id of a user is missing in auth.identity." + i.Methods[0] + "."}
	}
	return secret, of, nil
}

func badBody(err error) error {
	if f, ok := errors.AsType[*fault](err); ok {
		return f
	}
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return &fault{code: http.StatusRequestEntityTooLarge, message: "Request is too large."}
	}
	return &fault{code: http.StatusBadRequest, message: "The body is not the JSON of a login: " + err.Error()}
}
