package install

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
)

const (
	// writableFile sorts before ganesha.conf. A list of capabilities after that file would replace the full
	// set that it grants.
	writableFile = "/etc/systemd/system/tarn-helper.service.d/10-writable.conf"
	// writableDropIn grants the additional rights that the engine's programs need. A brick creates the
	// clients' devices and setuid files, and the short FUSE mount has a namespace of its own.
	writableDropIn = `# GlusterFS and NFS-Ganesha are children of the helper. Written by tarn setup --writable.
[Service]
CapabilityBoundingSet=CAP_SETUID CAP_SETGID CAP_FSETID CAP_MKNOD
IPAddressAllow=any
RestrictNamespaces=mnt
RestrictSUIDSGID=no
LimitNOFILE=65536
`
	// GaneshaUnit is the distribution's NFS-Ganesha, which Debian starts when it installs the package.
	GaneshaUnit = "nfs-ganesha.service"
)

// WritableTable returns the [writable] table of AgentFile for a host that clients reach at address.
func WritableTable(address string) string {
	table := "\n[writable]\nengine = \"" + conf.EngineGlusterFS + "\"\n"
	if strings.Contains(address, ":") {
		table += "listen = \"::\"\n"
	}
	return table
}

// AllowWritable gives the helper the rights that the engine needs. The caller has to restart the agent
// afterwards.
func AllowWritable(ctx context.Context) error {
	return cmp.Or(Write(writableFile, writableDropIn, 0o644), Systemctl(ctx, "daemon-reload"))
}

// CheckWritable checks that a host with the configuration cfg can serve writable shares, once its
// helper has the rights. It assumes the only engine if cfg names none.
func CheckWritable(ctx context.Context, cfg conf.Config) (all []Finding) {
	cfg.Writable.Engine = cmp.Or(cfg.Writable.Engine, conf.EngineGlusterFS)
	cfg = cfg.Defaults()
	if err := hostparts.CheckWritable(ctx, cfg); err != nil {
		all = append(all, Wrong("writable", "", "%v", err))
	}
	if cfg.Storage == conf.StorageZFS && !Exists(moduleVersion) && tool("zfs-fuse") != "" {
		all = append(all, Wrong("writable", "apt install zfs-dkms zfsutils-linux", "zfs-fuse has no extended attributes, which GlusterFS needs"))
	}
	if len(all) > 0 {
		return all
	}
	return []Finding{Fine("writable", "engine %s (experimental); clients need the TCP ports %s", cfg.Writable.Engine, cfg.Writable.Ports)}
}

// checkWritableHost is CheckWritable for a host that is set up.
func checkWritableHost(ctx context.Context, cfg conf.Config) []Finding {
	all := CheckWritable(ctx, cfg)
	if cfg.Helper.Socket != "" && !Exists(writableFile) {
		all = append(all, Wrong("writable", "tarn setup --writable", "the helper lacks the rights for the engine: there is no %s", writableFile))
	}
	if IdleGanesha(ctx, cfg.Export) {
		all = append(all, Wrong("nfs", "systemctl disable --now "+GaneshaUnit, "%s exports nothing, and competes for port 2049", GaneshaUnit).note())
	}
	return all
}

var configLine = regexp.MustCompile(`(?m)^[ \t]*[^#\s]`)

// IdleGanesha reports whether GaneshaUnit is enabled with the configuration of its package, which has
// only comments, and an agent with the settings e does not export through it.
func IdleGanesha(ctx context.Context, e conf.ExportConfig) bool {
	const file = "/etc/ganesha/ganesha.conf"
	options, _ := os.ReadFile("/etc/default/nfs-ganesha") // without it the unit is not Debian's
	text, err := os.ReadFile(file)
	if err != nil || configLine.Match(text) || !strings.Contains(string(options), "-f "+file) || e.Server == "ganesha" && e.Listen == "" {
		return false
	}
	return Systemctl(ctx, "is-enabled", GaneshaUnit) == nil
}

// lacksVFS reports whether NFS-Ganesha is installed with its module for GlusterFS, but without the one
// that serves all other shares.
func lacksVFS() bool {
	gluster, _ := filepath.Glob("/usr/lib/*/ganesha/libfsalgluster.so") // the pattern is valid
	return len(gluster) > 0 && !Exists(filepath.Join(filepath.Dir(gluster[0]), "libfsalvfs.so"))
}
