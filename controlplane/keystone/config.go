package keystone

import (
	"cmp"
	"net/url"
	"time"

	"tarn/internal/config"
)

// Config is the table [keystone] of controlplane.toml.
type Config struct {
	// URL is the https address of the Identity API. If it is empty, Keystone is not used.
	URL string `toml:"url"`
	// Username is the user that validates tokens. It needs the role service or admin. Default tarn.
	Username string `toml:"username"`
	// PasswordFile contains that user's password. It is read at each login.
	PasswordFile string `toml:"password_file"`
	// Project in which the user logs in. Default service.
	Project string `toml:"project"`
	// Domain of the user and the project. Default Default.
	Domain string `toml:"domain"`
	// CAFile contains the CA certificates that verify Keystone. Default: the system's.
	CAFile string `toml:"ca_file"`
	// Cache is how long an answer is cached, and so how long a revoked token may still be accepted.
	// Default 1 min.
	Cache time.Duration `toml:"cache"`
	// Readers, Members and Operators list the Keystone roles that map to each of tarn's roles.
	// Default: reader, member, admin.
	Readers   []string `toml:"readers"`
	Members   []string `toml:"members"`
	Operators []string `toml:"operators"`
}

// Defaults returns c with defaults in place of zero values.
func (c Config) Defaults() Config {
	c.Username, c.Project, c.Domain = cmp.Or(c.Username, "tarn"), cmp.Or(c.Project, "service"), cmp.Or(c.Domain, "Default")
	c.Cache = cmp.Or(c.Cache, time.Minute)
	for _, d := range []struct {
		roles *[]string
		name  string
	}{{&c.Readers, "reader"}, {&c.Members, "member"}, {&c.Operators, "admin"}} {
		if *d.roles == nil {
			*d.roles = []string{d.name}
		}
	}
	return c
}

// Validate adds every invalid setting of c to p.
func (c Config) Validate(p *config.Problems) {
	if c.URL == "" {
		return
	}
	u, err := url.Parse(c.URL)
	p.Check(err == nil && u.Scheme == "https" && u.Host != "", "keystone.url is %q, https://HOST:PORT/v3 is needed: passwords and tokens travel there", c.URL)
	p.Check(c.PasswordFile != "", "keystone.password_file is required with keystone.url")
	p.Check(c.Cache > 0 && c.Cache <= time.Hour, "keystone.cache is %s, more than 0 to 1h are allowed", c.Cache)
}
