package install

import (
	"context"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/conf"
)

// Finding is the result of one check.
type Finding struct {
	// Level is OK, Note or Problem.
	Level   string `json:"level"`
	Subject string `json:"subject"`
	Text    string `json:"text"`
	// Fix is the command or action that solves the problem.
	Fix string `json:"fix,omitempty"`
}

// The levels of findings. A note does not stop the setup.
const (
	OK      = "ok"
	Note    = "note"
	Problem = "problem"
)

// Fine returns a finding of the level OK.
func Fine(subject, format string, args ...any) Finding {
	return Finding{Level: OK, Subject: subject, Text: fmt.Sprintf(format, args...)}
}

// Wrong returns a finding of the level Problem.
func Wrong(subject, fix, format string, args ...any) Finding {
	return Finding{Level: Problem, Subject: subject, Text: fmt.Sprintf(format, args...), Fix: forThisSystem(fix)}
}

func (f Finding) note() Finding {
	f.Level = Note
	return f
}

const (
	moduleVersion = "/sys/module/zfs/version"
	// toolTime is the timeout for the commands that the checks run.
	toolTime = 2 * time.Minute
	// SetClock is the fix for a clock that is not synchronised.
	SetClock = "timedatectl set-ntp true"
)

// Check checks the prerequisites for setting up this machine as s.
func (s Server) Check(ctx context.Context) []Finding {
	if s.Offsite {
		return slices.Concat([]Finding{checkPackage(), CheckClock()}, CheckPools(ctx, s.Pools), CheckNodes(ctx, s.Join))
	}
	all := []Finding{checkPackage(), CheckAddress(s.Address), CheckClock()}
	if s.ReplicationAddress != "" {
		all = append(all, checkAddress("--replication-address", s.ReplicationAddress))
	}
	if len(s.Pools) > 0 {
		all = append(append(all, CheckPools(ctx, s.Pools)...), nfsInstalled(s.NFS))
	}
	if s.Writable {
		all = append(all, CheckWritable(ctx, conf.Config{Storage: conf.StorageZFS})...)
	}
	if len(s.Join) > 0 {
		all = append(all, CheckNodes(ctx, s.Join)...)
	}
	all = append(all, CheckFirewall(ctx, s.ports())...)
	takes2049 := len(s.Pools) > 0 && s.NFS == "ganesha" && !(s.Writable && IdleGanesha(ctx, conf.ExportConfig{})) // setup stops an idle one
	for port, needed := range map[string]bool{"7400": s.Node, "7410": len(s.Pools) > 0, nfsPort: takes2049} {
		if needed && !Exists(BegunFile) && dial(ctx, "localhost:"+port) == nil {
			all = append(all, Wrong("port", "stop what `ss -ltnp sport = "+port+"` names", "%s is in use", port))
		}
	}
	return all
}

// ports returns the addresses, host:port, that other machines connect to.
func (s Server) ports() (all []string) {
	if s.Node {
		all = append(all, s.NodeAddress())
	}
	if len(s.Pools) > 0 {
		all = append(all, s.agentAddress())
	}
	if len(s.Pools) > 0 && s.NFS != "none" {
		all = append(all, net.JoinHostPort(s.exportHost(), nfsPort))
	}
	return all
}

func checkPackage() Finding {
	switch {
	case !Exists(NodeDir) && Exists("/usr/local/lib/tmpfiles.d/tarn.conf"):
		return Wrong("package", "mkdir -p "+ConfigDir+" && systemd-sysusers && systemd-tmpfiles --create && systemctl daemon-reload",
			"tarn is installed in /usr/local, but its users and directories are missing")
	case !Exists(NodeDir) || !Exists(AgentDir) || !Exists(ConfigDir):
		return Wrong("package", "apt install ./tarn_*.deb", "the package tarn is not installed")
	case !Exists("/run/systemd/system"):
		return Wrong("package", "follow /usr/share/doc/tarn/deploying.md", "this machine does not run systemd")
	}
	return Fine("package", "is installed")
}

// bringUp is the first advice about a missing address, since it changes nothing in the cluster.
const bringUp = "if it is that of a VPN or an interface that is down, start that"

// CheckAddress checks that a name or an IP address belongs to this machine. A mismatch is only a note,
// because it is expected behind a NAT.
func CheckAddress(host string) Finding { return checkAddress("--address", host) }

// checkAddress is CheckAddress for the address that a flag of `tarn setup` changes.
func checkAddress(flag, host string) Finding {
	fix := "tarn setup " + flag + " ADDRESS"
	if host == "" {
		return Wrong("address", "give --address with one of `ip -brief address`", "it is not clear under which address others reach this machine")
	}
	ips, err := net.LookupIP(host)
	if err != nil {
		return Wrong("address", fix, "%v", err)
	}
	if !hasAny(ips) {
		return Wrong("address", bringUp+"; else "+fix, "%s is no address of this machine", host).note()
	}
	if isTemporary(ips[0]) {
		return Wrong("address", fix, "%s is a temporary address, which ends within days or at a boot", host).note()
	}
	if ips[0].IsLoopback() {
		return Wrong("address", fix, "other machines cannot reach %s", host).note()
	}
	return Fine("address", "%s", host)
}

// CheckClock checks that the kernel reports its clock as synchronised.
func CheckClock() Finding {
	if state, err := unix.Adjtimex(&unix.Timex{}); err != nil || state == unix.TIME_ERROR {
		return Wrong("clock", SetClock, "is not synchronised; certificates allow for five minutes").note()
	}
	return Fine("clock", "is synchronised")
}

func dial(ctx context.Context, address string) error {
	conn, err := (&net.Dialer{Timeout: 3 * time.Second}).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// CheckNodes checks that control-plane nodes accept TCP connections. If at least one does, the
// failures of the others are only notes.
func CheckNodes(ctx context.Context, addresses []string) (all []Finding) {
	for _, a := range addresses {
		f := Fine("node", "%s takes connections", a)
		if err := dial(ctx, a); err != nil {
			f = Wrong("node", "run `tarn doctor` there, and let this port through its firewall", "%s: %v", a, err)
		}
		all = append(all, f)
	}
	if slices.ContainsFunc(all, func(f Finding) bool { return f.Level == OK }) {
		for i, f := range all {
			if f.Level == Problem {
				all[i] = f.note()
			}
		}
	}
	return all
}

const importPool = "zpool import "

// ExportPool exports a pool. It tries again for some seconds, because the agent may be listing the pool.
func ExportPool(ctx context.Context, pool string) (err error) {
	for range 10 {
		if _, err = output(ctx, time.Hour, "zpool", "export", pool); err == nil || !strings.Contains(err.Error(), "busy") {
			break
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	return err
}

// CheckPools checks the version of ZFS and the health of the pools.
func CheckPools(ctx context.Context, pools []string) []Finding {
	if tool("zpool") == "" {
		return []Finding{Wrong("zfs", "apt install zfsutils-linux", "is not installed")}
	}
	list, err := output(ctx, toolTime, "zpool", "list", "-H", "-o", "name,health")
	if err != nil {
		return []Finding{Wrong("zfs", "modprobe zfs", "%v", err)}
	}
	version, _ := os.ReadFile(moduleVersion) // empty if the module is not loaded
	all := []Finding{checkVersion(strings.TrimSpace(string(version)))}
	if len(version) > 0 {
		said, _ := output(ctx, toolTime, "zfs", "version") // without an answer there is nothing to compare
		all = append(all, checkTools(said)...)
	}
	for _, pool := range pools {
		_, health, found := strings.Cut("\n"+list, "\n"+pool+"\t")
		health, _, _ = strings.Cut(health, "\n")
		switch f := Wrong("pool", "zpool status "+pool, "%s is %s", pool, health); {
		case !found:
			all = append(all, Wrong("pool", importPool+pool, "there is no pool %s; `zpool list` has those that are imported", pool))
		case health == "ONLINE":
			all = append(all, Fine("pool", "%s is online", pool))
		case health == "DEGRADED":
			all = append(all, f.note())
		default:
			all = append(all, f)
		}
	}
	return all
}

func checkVersion(version string) Finding {
	const fix = "apt install zfs-dkms zfsutils-linux"
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err != nil {
		return Wrong("zfs", fix, "runs without the kernel's module, which is for tests only").note()
	}
	if major < 2 || major == 2 && minor < 1 {
		return Wrong("zfs", fix, "OpenZFS %s is older than 2.1", version)
	}
	return Fine("zfs", "OpenZFS %s", version)
}

// toolsAndModule matches the output of `zfs version`, up to each minor version. A development build, X.Y.99, is not of
// the release X.Y.
var toolsAndModule = regexp.MustCompile(`^zfs-(\d+\.\d+(?:\.99)?).*\nzfs-kmod-(\d+\.\d+(?:\.99)?)`)

// checkTools notes tools of another release than the kernel's module, as Ubuntu's newer kernels bring about.
func checkTools(versions string) []Finding {
	m := toolsAndModule.FindStringSubmatch(versions)
	if m == nil || m[1] == m[2] {
		return nil
	}
	return []Finding{Wrong("zfs", "install tools and module of one release; after an upgrade of both, reboot",
		"the tools are of OpenZFS %s and the kernel's module is of %s; such pairs have broken `zfs send`", m[1], m[2]).note()}
}

func nfsInstalled(server string) Finding {
	switch {
	case server == "kernel" && tool("exportfs") == "":
		return Wrong("nfs", "apt install nfs-kernel-server; or, without NFS clients, add --nfs none", "no NFS server is installed")
	case server == "ganesha" && (tool("ganesha.nfsd") == "" || tool("dbus-daemon") == ""):
		return Wrong("nfs", "apt install nfs-ganesha nfs-ganesha-vfs dbus", "NFS-Ganesha is not installed")
	case server == "ganesha" && lacksVFS():
		return Wrong("nfs", "apt install nfs-ganesha-vfs", "NFS-Ganesha lacks its module for local file systems")
	}
	return Fine("nfs", "server: %s", server)
}
