package cli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/BurntSushi/toml"

	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/internal/config"
)

// ClientConfig is the content of client.toml: the control plane's addresses and the caller's
// credentials.
type ClientConfig struct {
	// Addresses lists control-plane nodes as host:port. One reachable node is enough.
	Addresses []string `toml:"addresses"`
	// PKI is a directory with ca.pem, node.pem and node.key. A relative path starts at the directory
	// of client.toml.
	PKI string `toml:"pki"`
	// TokenFile holds a user token, as an alternative to PKI. A relative path starts at the directory
	// of client.toml.
	TokenFile string `toml:"token_file"`
	// Project is an operator's default project; --project overrides it.
	Project string `toml:"project"`
}

// LoadClientConfig reads and validates client.toml. An unknown or missing key is an error that names
// the key.
func LoadClientConfig(path string) (ClientConfig, error) {
	var cfg ClientConfig
	text, err := config.Read(path)
	if err != nil {
		return cfg, fmt.Errorf("read configuration: %w", err)
	}
	meta, err := toml.Decode(text, &cfg)
	if err != nil {
		return cfg, fmt.Errorf("read %s: %w", path, err)
	}
	if extra := meta.Undecoded(); len(extra) > 0 {
		return cfg, fmt.Errorf("read %s: unknown key %q; known are addresses, pki, token_file, project", path, extra[0].String())
	}
	if len(cfg.Addresses) == 0 {
		return cfg, fmt.Errorf("read %s: addresses: at least one host:port is required", path)
	}
	if cfg.PKI != "" && cfg.TokenFile != "" {
		return cfg, fmt.Errorf("read %s: pki and token_file both say who you are: leave one out", path)
	}
	if cfg.PKI == "" && cfg.TokenFile == "" {
		return cfg, fmt.Errorf("read %s: either pki, the directory with ca.pem, node.pem and node.key, or token_file is required", path)
	}
	for _, p := range []*string{&cfg.PKI, &cfg.TokenFile} {
		if *p != "" && !filepath.IsAbs(*p) {
			*p = filepath.Join(filepath.Dir(path), *p)
		}
	}
	return cfg, nil
}

// configPath returns the path of client.toml.
func (a *app) configPath() string { return cmp.Or(a.Config, a.defaultConfigPath()) }

// defaultConfigPath returns the user's file, else the file that tarn setup wrote.
func (a *app) defaultConfigPath() string {
	own := filepath.Join(cmp.Or(a.Env["XDG_CONFIG_HOME"], filepath.Join(a.Env["HOME"], ".config")), "tarn", "client.toml")
	if !install.Exists(own) && install.Exists(install.ClientFile) {
		own = install.ClientFile
	}
	return own
}

// configHint returns advice on how to get a client configuration on this machine.
func configHint() string {
	switch {
	case install.IsSetUp():
		return "run this as root on a server with a control-plane node, or set TARN_CONFIG to a client.toml"
	case install.Exists(install.ConfigDir):
		return "`tarn setup --pool POOL` sets this machine up; or set TARN_CONFIG to a client.toml"
	}
	return "set TARN_CONFIG to a client.toml; `tarn dev` writes one and prints the line"
}

// nodesFile returns the path of the file in which the client caches the addresses of all control-plane
// nodes.
func (a *app) nodesFile() string { return a.configPath() + ".nodes" }

func dialConfigured(a *app) (*client.Client, error) {
	path := a.configPath()
	cfg, err := LoadClientConfig(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, usage("no client configuration at %s", path).next("%s", configHint())
	}
	if errors.Is(err, fs.ErrPermission) && path == install.ClientFile {
		return nil, fail(exitNotAllowed, "%w", err).next("%s", configHint())
	}
	if err != nil {
		return nil, usage("%w", err).next("docs/reference/config.md lists every key")
	}
	if path == install.ClientFile || path == install.BackupFile {
		cfg.Addresses = controlplane.WithMembers(cfg.Addresses, install.NodeDir)
	}
	a.Project, a.usualProject = cmp.Or(a.Project, cfg.Project), cfg.Project
	if cfg.TokenFile != "" {
		return a.dialWithToken(cfg)
	}
	a.WarnLoose(filepath.Join(cfg.PKI, identity.NodeKeyFile))
	material, err := identity.LoadMaterial(cfg.PKI)
	if err != nil {
		return nil, usage("%w", err).next("get certificate files with `tarn join --token-file FILE --dir %s`", cfg.PKI)
	}
	if end := material.NotAfter(); time.Now().After(end) {
		// Report the expiry here: the server would only fail the TLS handshake.
		return nil, fail(exitNotAllowed, "the certificate in %s ended at %s", cfg.PKI, command.LocalTime(end)).
			next("people's certificates are not renewed: `tarn pki issue %s --dir %s` makes another one where ca.key is, `tarn join --token-file FILE --dir %[2]s` one for a client; a token of `tarn user create` can last for a year",
				material.Identity().Role, cfg.PKI)
	}
	project := a.Project
	if material.Identity().Role != identity.RoleOperator {
		project = ""
	}
	a.endpoint = endpoint{addresses: cfg.Addresses, tls: material.ClientConfig(identity.RoleControl), caFile: filepath.Join(cfg.PKI, identity.CAFile)}
	return client.New(client.Config{
		Addresses:  cfg.Addresses,
		NodesFile:  a.nodesFile(),
		TLS:        a.endpoint.tls,
		Dial:       a.network,
		Project:    project,
		Reason:     a.reason,
		Reach:      command.ConnectTimeout,
		StaleAfter: a.staleAfter,
		Logger:     a.Logger(),
		Warn:       a.Warn,
	})
}

// dialWithToken opens a client for a user without a certificate. The token pins the cluster's
// certificate authority.
func (a *app) dialWithToken(cfg ClientConfig) (*client.Client, error) {
	text, err := a.ReadSecret(cfg.TokenFile)
	if err != nil {
		return nil, usage("token_file: %w", err).next("have an operator make a token: tarn user create NAME")
	}
	a.byToken, a.endpoint = true, endpoint{addresses: cfg.Addresses, tokenFile: cfg.TokenFile}
	token, err := identity.ParseUserToken(text)
	if err != nil {
		ca, _ := os.ReadFile(cfg.TokenFile + ".ca.pem") // a token of Keystone pins no authority
		if roots := x509.NewCertPool(); text != "" && roots.AppendCertsFromPEM(ca) {
			a.endpoint.tls = &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots}
			return a.bearerClient(a.endpoint.tls, text, a.Project)
		}
		holds := "something else than a user token"
		if text == "" {
			holds = "nothing"
		}
		return nil, usage("token_file %s has %s in it", cfg.TokenFile, holds).next("have an operator make a token: tarn user create NAME. One of Keystone needs tarn's ca.pem as %s.ca.pem", cfg.TokenFile)
	}
	a.endpoint.tls = token.ClientConfig()
	return a.tokenClient(token, a.Project)
}

// tokenClient returns a client that authenticates with token. Only operators may choose a project.
func (a *app) tokenClient(token identity.Token, project string) (*client.Client, error) {
	return a.bearerClient(token.ClientConfig(), token.Reveal(), project)
}

func (a *app) bearerClient(trust *tls.Config, token, project string) (*client.Client, error) {
	return client.New(client.Config{
		Addresses: a.endpoint.addresses, NodesFile: a.nodesFile(), TLS: trust, Dial: a.network, Token: token,
		Project: project, Reason: a.reason, Reach: command.ConnectTimeout, StaleAfter: a.staleAfter,
		Logger: a.Logger(), Warn: a.Warn,
	})
}
