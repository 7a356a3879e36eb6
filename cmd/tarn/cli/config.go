package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/BurntSushi/toml"

	"tarn/cmd/tarn/install"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
)

// reach is how long to look for a control plane of which no node takes connections.
const reach = 3 * time.Second

// ClientConfig is client.toml: whom the command line talks to, and as whom.
type ClientConfig struct {
	// Addresses are host:port of control-plane nodes; one that answers is enough.
	Addresses []string `toml:"addresses"`
	// PKI is a directory with ca.pem, node.pem and node.key; relative to the file.
	PKI string `toml:"pki"`
	// TokenFile holds a user token, in place of a certificate; relative to the file.
	TokenFile string `toml:"token_file"`
	// Project is what an operator works in unless --project says otherwise.
	Project string `toml:"project"`
}

// LoadClientConfig reads client.toml. Unknown keys and missing ones are errors
// that name the key.
func LoadClientConfig(path string) (ClientConfig, error) {
	var cfg ClientConfig
	meta, err := toml.DecodeFile(path, &cfg)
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

// configPath is the file in use: the flag, else the user's own, else that of tarn setup.
func (a *app) configPath() string {
	own := filepath.Join(cmp.Or(a.env["XDG_CONFIG_HOME"], filepath.Join(a.env["HOME"], ".config")), "tarn", "client.toml")
	if !install.Exists(own) && install.Exists(install.ClientFile) {
		own = install.ClientFile
	}
	return cmp.Or(a.Config, own)
}

// firstStep says how to get a client configuration.
func firstStep() string {
	switch {
	case install.IsSetUp():
		return "run this as root on a server with a control-plane node, or set TARN_CONFIG to a client.toml"
	case install.Exists(install.ConfigDir):
		return "`tarn setup --pool POOL` sets this machine up; or set TARN_CONFIG to a client.toml"
	}
	return "set TARN_CONFIG to a client.toml; `tarn dev` writes one and prints the line"
}

// nodesFile has the addresses of all control-plane nodes, as the last command learned them.
func (a *app) nodesFile() string { return a.configPath() + ".nodes" }

func dialConfigured(a *app) (*client.Client, error) {
	path := a.configPath()
	cfg, err := LoadClientConfig(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, usage("no client configuration at %s", path).next("%s", firstStep())
	}
	if errors.Is(err, fs.ErrPermission) && path == install.ClientFile {
		return nil, fail(exitNotAllowed, "%w", err).next("%s", firstStep())
	}
	if err != nil {
		return nil, usage("%w", err).next("docs/reference/config.md lists every key")
	}
	a.Project = cmp.Or(a.Project, cfg.Project)
	if cfg.TokenFile != "" {
		return a.dialWithToken(cfg)
	}
	a.warnLoose(filepath.Join(cfg.PKI, identity.NodeKeyFile))
	material, err := identity.LoadMaterial(cfg.PKI)
	if err != nil {
		return nil, usage("%w", err).next("get certificate files with `tarn join --token-file FILE --dir %s`", cfg.PKI)
	}
	if end := material.NotAfter(); time.Now().After(end) {
		// The other side would only say that something is wrong with it.
		return nil, fail(exitNotAllowed, "the certificate in %s ended at %s", cfg.PKI, end.UTC().Format(time.RFC3339)).
			next("people's certificates are not renewed: `tarn pki issue %s --dir %s` makes another one where ca.key is, `tarn join --token-file FILE --dir %[2]s` one for a client; a token of `tarn user create` can last for a year",
				material.Identity().Role, cfg.PKI)
	}
	project := a.Project
	if material.Identity().Role != identity.RoleOperator {
		project = ""
	}
	a.face = face{addresses: cfg.Addresses, tls: material.ClientConfig(identity.RoleControl), caFile: filepath.Join(cfg.PKI, identity.CAFile)}
	return client.New(client.Config{
		Addresses:  cfg.Addresses,
		NodesFile:  a.nodesFile(),
		TLS:        a.face.tls,
		Project:    project,
		Reason:     a.Because,
		Reach:      reach,
		StaleAfter: a.staleAfter,
		Logger:     a.logger(),
		Warn:       a.warn,
	})
}

// dialWithToken is for users without a certificate: the token pins the authority.
func (a *app) dialWithToken(cfg ClientConfig) (*client.Client, error) {
	text, err := a.readSecret(cfg.TokenFile)
	if err != nil {
		return nil, usage("token_file: %w", err).next("have an operator make a token: tarn user create NAME")
	}
	token, err := identity.ParseUserToken(text)
	if err != nil {
		holds := "something else than a user token"
		if text == "" {
			holds = "nothing"
		}
		return nil, usage("token_file %s has %s in it", cfg.TokenFile, holds).next("have an operator make a token: tarn user create NAME")
	}
	a.byToken = true
	a.face = face{addresses: cfg.Addresses, tls: token.ClientConfig(), tokenFile: cfg.TokenFile}
	return a.clientWith(token, a.Project)
}

// clientWith is a client of whoever has the token. Only operators choose a project.
func (a *app) clientWith(token identity.Token, project string) (*client.Client, error) {
	return client.New(client.Config{
		Addresses: a.face.addresses, NodesFile: a.nodesFile(), TLS: token.ClientConfig(), Token: token.Reveal(),
		Project: project, Reason: a.Because, Reach: reach, StaleAfter: a.staleAfter, Logger: a.logger(), Warn: a.warn,
	})
}
