package cli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

type userEnv struct {
	User      string        `arg:"" optional:"" help:"Name or id of the user. Defaults to yourself, if client.toml names your token."`
	TokenFile string        `help:"File with the user's token, as user create wrote it. Without this flag, any user other than yourself gets a new token, and the previous one stops working." type:"path" placeholder:"FILE"`
	TTL       time.Duration `name:"ttl" help:"How long a new token is valid. Defaults to the lifetime of the present one."`
	Yes       bool          `help:"Do not ask for confirmation before issuing a new token."`
}

func (c *userEnv) Run(ctx context.Context, a *app, api *client.Client) error {
	token, u, err := c.existingToken(ctx, a, api)
	if err == nil && token == "" {
		token, u, err = c.renewToken(ctx, a, api)
	} else if err == nil {
		a.warnOfUnused("ttl", "a new token")
	}
	if err != nil {
		return err
	}
	login, err := a.loginOf(ctx, u, c.TokenFile)
	if err != nil {
		return err
	}
	variables := [][2]string{
		{"OS_AUTH_TYPE", "password"}, {"OS_AUTH_URL", login.url}, {"OS_IDENTITY_API_VERSION", "3"}, {"OS_CACERT", login.caFile},
		{"OS_USERNAME", u.GetName()}, {"OS_PASSWORD", token}, {"OS_USER_DOMAIN_NAME", "Default"},
		{"OS_PROJECT_ID", login.project}, {"OS_PROJECT_NAME", login.project}, {"OS_PROJECT_DOMAIN_NAME", "Default"}, {"OS_REGION_NAME", "RegionOne"},
	}
	if a.Output != "table" {
		all := map[string]string{}
		for _, v := range variables {
			all[v[0]] = v[1]
		}
		return a.PrintMachine(a.stdout, all)
	}
	// Variables from another cloud's login would be mixed into this one.
	fmt.Fprintln(a.stdout, "unset OS_CLOUD OS_TOKEN OS_USER_ID OS_USER_DOMAIN_ID OS_PROJECT_DOMAIN_ID OS_TENANT_ID OS_TENANT_NAME OS_DOMAIN_ID OS_DOMAIN_NAME OS_SYSTEM_SCOPE OS_TRUST_ID")
	for _, v := range variables {
		fmt.Fprintf(a.stdout, "export %s=%s\n", v[0], shellWord(v[1]))
	}
	return nil
}

// existingToken returns the token in --token-file, or else the caller's token, and its user. It
// returns "" if the command asks for another user's token.
func (c *userEnv) existingToken(ctx context.Context, a *app, api *client.Client) (string, *tarnv1.User, error) {
	path := cmp.Or(c.TokenFile, a.endpoint.tokenFile)
	if path == "" && c.User == "" {
		return "", nil, usage("you have a certificate, and no token to log in with").next("name a user, or --token-file FILE")
	}
	if path == "" {
		return "", nil, nil
	}
	text, err := a.ReadSecret(path)
	if err != nil {
		return "", nil, err
	}
	token, err := identity.ParseUserToken(text)
	if err != nil {
		return "", nil, usage("%s: %w", path, err)
	}
	if c.TokenFile != "" {
		if api, err = a.tokenClient(token, ""); err != nil {
			return "", nil, err
		}
		defer api.Close()
	}
	u, err := api.Operator.GetCurrentUser(ctx, &tarnv1.GetCurrentUserRequest{})
	switch {
	case err != nil:
		return "", nil, err
	case c.User == "" || c.User == u.GetName() || c.User == u.GetId():
		return token.Reveal(), u, nil
	case c.TokenFile != "":
		return "", nil, usage("%s has the token of %s, not of %s", path, u.GetName(), c.User)
	}
	return "", nil, nil
}

// renewToken issues a new token for the user, after confirmation. The cluster does not store tokens,
// so it cannot return the current one.
func (c *userEnv) renewToken(ctx context.Context, a *app, api *client.Client) (string, *tarnv1.User, error) {
	err := a.Confirm(ctx, c.Yes, "The cluster keeps no tokens, so %s gets a new one. Programs that use the present one are refused from then on; --token-file FILE takes the present one.", c.User)
	if err != nil {
		return "", nil, err
	}
	answer, err := api.Operator.RenewUser(ctx, renewal(c.User, c.TTL))
	if err != nil {
		return "", nil, err
	}
	u := answer.GetUser()
	if !a.Quiet {
		fmt.Fprintf(a.stderr, "%s has a new token until %s; the one before is refused from now on\n", u.GetName(), stampText(u.GetExpiresAt()))
	}
	return answer.GetToken(), u, nil
}

// endpoint describes the control plane for third-party clients. Unlike tarn, they verify the host name
// in a node's certificate and need the authority's certificate in a file.
type endpoint struct {
	addresses []string
	tls       *tls.Config
	caFile    string // set if the caller authenticates with a certificate
	tokenFile string // set if the caller authenticates with a token
}

// login holds the settings that an OpenStack client needs besides the user's name and token.
type login struct{ url, project, caFile string }

// loginOf returns the login settings of user u. If the token is in a file, it writes the authority's
// certificate beside that file.
func (a *app) loginOf(ctx context.Context, u *tarnv1.User, tokenFile string) (login, error) {
	address, ca, err := a.endpoint.pickNode(ctx)
	if err != nil {
		return login{}, err
	}
	file := a.endpoint.caFile
	if tokenFile != "" || file == "" {
		file = cmp.Or(tokenFile, a.endpoint.tokenFile) + ".ca.pem"
		if old, err := os.ReadFile(file); err != nil || !bytes.Equal(old, ca) {
			if err := durable.Replace(file, ca); err != nil {
				return login{}, fmt.Errorf("write the authority's certificate: %w", err)
			}
		}
	}
	file, err = filepath.Abs(file)
	return login{"https://" + address + "/v3", cmp.Or(u.GetProjectId(), a.Project, "default"), file}, err
}

// pickNode returns the address of a reachable control-plane node and the authority's certificate. It
// prefers a node whose certificate is valid for the configured host name.
func (f endpoint) pickNode(ctx context.Context) (address string, ca []byte, err error) {
	var errs []error
	for _, candidate := range f.addresses {
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: command.ConnectTimeout}, Config: f.tls}
		conn, err := dialer.DialContext(ctx, "tcp", candidate)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		cs := conn.(*tls.Conn).ConnectionState()
		host, _, _ := net.SplitHostPort(candidate)
		named := cs.PeerCertificates[0].VerifyHostname(host) == nil
		pem, err := identity.AuthorityPEM(cs)
		if err = errors.Join(err, conn.Close()); err != nil {
			return "", nil, err
		}
		if named || address == "" {
			address, ca = candidate, pem
		}
		if named {
			break
		}
	}
	if address == "" {
		return "", nil, errors.Join(errs...)
	}
	return address, ca, nil
}

// renewal returns the request for a new token. With a ttl of 0 it keeps its lifetime.
func renewal(user string, ttl time.Duration) *tarnv1.RenewUserRequest {
	if ttl == 0 {
		return &tarnv1.RenewUserRequest{User: user}
	}
	return &tarnv1.RenewUserRequest{User: user, Ttl: durationpb.New(ttl)}
}
