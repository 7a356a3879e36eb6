package install

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"tarn/controlplane"
	"tarn/controlplane/identity"
)

// BackupFile is the client configuration of tarn-backup.timer.
const BackupFile = ConfigDir + "/backup.toml"

// Certificates of root and of the backup timer. Both can read the authority's key, so a short life
// would protect nothing: they last as long as the authority.
const (
	operatorPKI = ConfigDir + "/operator"
	backupPKI   = ConfigDir + "/backup"
	operatorTTL = 100 * 365 * 24 * time.Hour
)

// Issue writes a new key and certificate into dir. address, if not empty, is the host name or IP
// address to put into the certificate.
func Issue(ca *identity.CA, dir string, s identity.Subject, address string) error {
	if ip := net.ParseIP(address); ip != nil {
		s.IPs = []net.IP{ip}
	} else if address != "" {
		s.DNSNames = []string{address}
	}
	cert, key, err := ca.IssueKey(s.Continuing(identity.CertificateIn(dir)))
	if err != nil {
		return err
	}
	return identity.SaveNode(dir, ca.CertPEM(), cert, key)
}

// IssueNode saves the authority for a control-plane node, and issues a certificate for the node id in
// its data directory.
func IssueNode(ca *identity.CA, cfg controlplane.Config) error {
	id, err := controlplane.NodeID(cfg.DataDir)
	if err != nil {
		return err
	}
	host, _, _ := net.SplitHostPort(cfg.Advertise)
	err = errors.Join(ca.Save(cfg.PKIDir), Issue(ca, cfg.PKIDir, identity.Subject{Role: identity.RoleControl, ID: id}, host))
	return errors.Join(err, Own(cfg.DataDir, cfg.DataDir), Own(cfg.PKIDir, cfg.DataDir))
}

// GiveAccess writes operator certificates and client configurations for root and for the backup timer.
// nodes are the control-plane addresses.
func GiveAccess(nodes []string) error {
	ca, err := identity.LoadCA(NodePKI)
	if err != nil {
		return err
	}
	const text = "addresses = %s\npki = %q\n"
	return errors.Join(issueOperators(ca), Write(ClientFile, fmt.Sprintf(text, List(nodes), operatorPKI), 0o600), Write(BackupFile, fmt.Sprintf(text, List(nodes), backupPKI), 0o644))
}

// issueOperators issues the certificates of root and of the backup timer, and keeps their existing
// ids.
func issueOperators(ca *identity.CA) error {
	for _, dir := range []string{operatorPKI, backupPKI} {
		id := uuid.NewString()
		if old, err := identity.LoadMaterial(dir); err == nil {
			id = old.Identity().ID
		}
		if err := Issue(ca, dir, identity.Subject{Role: identity.RoleOperator, ID: id, TTL: operatorTTL}, ""); err != nil {
			return err
		}
	}
	return Own(backupPKI, NodeDir)
}

// SaveAuthority replaces the authority in dir. If dir is NodePKI, it also reissues the certificates of
// GiveAccess, which expire with the authority.
func SaveAuthority(ca *identity.CA, dir string) error {
	err := ca.Save(dir)
	if err == nil && dir == NodePKI {
		if err = Own(dir, dir); err == nil && Exists(operatorPKI) {
			return issueOperators(ca)
		}
	}
	return err
}

// MoveAside moves the Raft log and the audit files of a stopped node into a new subdirectory of
// dataDir, and returns its path.
func MoveAside(dataDir string) (aside string, err error) {
	if aside, err = os.MkdirTemp(dataDir, "before-"+time.Now().Format("20060102-")); err != nil {
		return "", err
	}
	for _, dir := range []string{controlplane.AuditDir(dataDir), controlplane.RaftDir(dataDir)} {
		if err := os.Rename(dir, filepath.Join(aside, filepath.Base(dir))); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return aside, nil
}
