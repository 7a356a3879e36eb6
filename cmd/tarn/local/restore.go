package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane"
	"tarn/controlplane/backup"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// RestoreCmd is `tarn restore`.
type RestoreCmd struct {
	command.YesFlag
	File string `arg:"" help:"Control-plane backup, such as the newest in /var/lib/tarn/backups." type:"path"`
	CA   string `name:"ca" help:"Directory with ca.pem and ca.key. Defaults to this node's PKI directory." type:"path" placeholder:"DIR"`
}

// Run restores the node of this machine from a backup, restarts the daemons, and prints how the other
// machines rejoin.
func (c *RestoreCmd) Run(ctx context.Context, a *App) error {
	d, err := readDaemons()
	if err = cmp.Or(needRoot(), err); err == nil && d.node == nil {
		err = command.Fail(command.ExitNotFound, "this machine has no %s", install.NodeFile).Next("set it up under its former name with `tarn setup --pool POOL`, then repeat the command with --ca")
	}
	if mistake := c.checkIsBackup(); mistake != nil {
		return command.Fail(command.ExitCode(cmp.Or(err, mistake)), "%w", mistake).
			Next("`tarn file restore PATH` brings back a file or a directory, `tarn share revert SHARE --at TIME` an earlier state of a share, and `tarn recover` a lost share")
	}
	if err != nil {
		return err
	}
	if err := c.restore(ctx, a, *d.node); err != nil {
		return err
	}
	if err := a.startNode().do(ctx); err != nil {
		return err
	}
	if d.agent != nil {
		if err := a.restoreAgent(ctx, d); err != nil {
			return err
		}
		if err := a.repeatRevocations(ctx, d); err != nil {
			return err
		}
	}
	i, err := a.invite(ctx, invitee{})
	if err != nil {
		return err
	}
	a.PrintResult(i.Text(), "Shares are served again when every other server and witness of the cluster has run:\n  tarn setup --rejoin %s\n"+
		"`tarn host orphans list` then has the shares that are newer than the control-plane backup; `tarn share manage DATASET --from HOST` takes one in.", i.Text())
	return a.suggestRecovery(ctx)
}

// checkIsBackup refuses the name of a lost file or of a share, which people give when they mean another command.
func (c *RestoreCmd) checkIsBackup() error {
	f, err := os.Open(c.File)
	if errors.Is(err, fs.ErrNotExist) {
		return command.Fail(command.ExitNotFound, "%s does not exist; this command restores a control-plane backup", command.FileWord(c.File))
	}
	if err != nil {
		return nil // the restore reports it
	}
	defer f.Close() //nolint:errcheck // opened read-only
	if !backup.IsBackup(f) {
		return command.Fail(command.ExitRefused, "%s is no control-plane backup", command.FileWord(c.File))
	}
	return nil
}

// suggestRecovery names the command that brings lost shares back, for each off-site host.
func (a *App) suggestRecovery(ctx context.Context) error {
	api, err := a.API.Client()
	if err != nil {
		return err
	}
	list, err := api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	for _, h := range list.GetHosts() {
		if !h.GetOffsite() {
			continue
		}
		if i, err := a.invite(ctx, invitee{returning: h.GetName(), offsite: true}); err == nil { // a revoked host gets none
			fmt.Fprintf(a.Stderr, "\nOn the off-site host %s, only after a second restore, or if this server's address is new:\n  tarn setup --rejoin %s\nHere, to bring lost shares back from it:\n  tarn offsite recover %[1]s\n", h.GetName(), i.Text())
		}
	}
	return err
}

// openBackup opens a backup. One from an off-site host is decrypted into a file that has no name.
func openBackup(path string, ca *identity.CA, dir string) (*os.File, error) {
	f, err := openState(path)
	if err != nil || !backup.IsSealed(f) {
		return f, err
	}
	defer f.Close() //nolint:errcheck // opened read-only
	secret, err := ca.KeyPEM()
	if err != nil {
		return nil, err
	}
	plain, err := os.CreateTemp(dir, "restore-")
	if err != nil {
		return nil, err
	}
	if err = cmp.Or(os.Remove(plain.Name()), backup.Unseal(plain, secret, f), rewind(plain)); err != nil {
		_ = plain.Close() // its content is of no use
		return nil, command.Fail(command.ExitRefused, "%s: %w", path, err).Next("give --ca with the copy of %s from the safe place", install.NodePKI)
	}
	return plain, nil
}

// restore replaces the node's state with the backup and leaves the node stopped. If that fails, it
// starts the node again.
func (c *RestoreCmd) restore(ctx context.Context, a *App, cfg controlplane.Config) error {
	ca, err := identity.LoadCA(cmp.Or(c.CA, cfg.PKIDir))
	if err != nil {
		return command.Usage("%w", err).Next("give --ca with a copy of %s of any control-plane node", install.NodePKI)
	}
	if end, _ := identity.AuthorityEnd(ca.CertPEM()); time.Now().After(end) { // LoadCA has parsed it
		return command.Usage("that copy of the authority ended on %s", end.Local().Format(time.DateOnly)).Next("tarn pki renew --dir %s", command.FileWord(cmp.Or(c.CA, cfg.PKIDir)))
	}
	f, err := openBackup(c.File, ca, cfg.DataDir)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // opened read-only
	summary, err := backup.Check(f)
	if err != nil {
		return stateFailure(c.File, err)
	}
	if c.CA == "" && !slices.ContainsFunc(summary.Servers, func(s backup.Server) bool { return s.ID == certificateID(cfg.PKIDir) }) {
		return command.Usage("the control-plane backup does not know this node, so it may be of another authority").Next("give --ca with the %s of that cluster, or a copy of it", install.NodePKI)
	}
	if err := a.printLastChanges(f, summary); err != nil {
		return stateFailure(c.File, err)
	}
	const plan = "This sets the control plane back to %s. The data of shares stay as they are.\n" +
		"This machine's daemons get new certificates and restart, and every other server and witness has to rejoin."
	if err := a.Confirm(ctx, c.Yes, plan, command.LocalTime(summary.TakenAt)); err != nil {
		return err
	}
	if err := install.Systemctl(ctx, "stop", install.NodeUnit); err != nil {
		return err
	}
	cfg.Logger = a.Logger()
	aside, err := replaceState(ctx, ca, cfg, f)
	if err != nil {
		return errors.Join(err, install.Systemctl(context.WithoutCancel(ctx), "start", "--no-block", install.NodeUnit))
	}
	fmt.Fprintf(a.Stderr, "the records of %s are restored; the earlier ones are in %s\n", command.LocalTime(summary.TakenAt), aside)
	return nil
}

// tellingFields matches the fields that name the user, rule or policy of an audit record.
var tellingFields = regexp.MustCompile(`"(id|share_id|name|roles?|access_to|access_level|keep|tarn:keep)":("[^"]{0,100}"|\[[^]]{0,100}])`)

// printLastChanges lists the last changes in a backup by which an intruder could stay in, or destroy history.
func (a *App) printLastChanges(f *os.File, summary backup.Summary) error {
	const listed = 12
	changes, err := backup.LastChanges(f, summary, listed)
	if len(changes) > 0 {
		fmt.Fprintln(a.Stderr, "The last changes of users, access rules and policies in this control-plane backup. If one is an intruder's, take an earlier file:")
	}
	for _, r := range changes {
		details := strings.Join(tellingFields.FindAllString(r.GetDetails(), 6), " ")
		fmt.Fprintf(a.Stderr, "  %s %s by %s: %s\n", command.LocalTime(r.GetAt().AsTime()), r.GetAction(), command.Printable(r.GetActor()), command.Printable(details))
	}
	return cmp.Or(err, rewind(f))
}

// restoreAgent issues the agent a certificate with the host id from the backup, and restarts it with a
// new session.
func (a *App) restoreAgent(ctx context.Context, d daemons) error {
	api, err := a.API.Client()
	if err != nil {
		return err
	}
	h, err := api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: d.agent.Name})
	if err != nil && command.ExitCode(err) != command.ExitNotFound {
		return err
	}
	ca, err := identity.LoadCA(d.node.PKIDir)
	if err == nil {
		err = install.Issue(ca, d.agent.PKIDir, identity.Subject{Role: identity.RoleAgent, ID: cmp.Or(h.GetId(), certificateID(d.agent.PKIDir))}, "")
	}
	if err != nil {
		return err
	}
	return errors.Join(install.Own(d.agent.PKIDir, d.agent.DataDir), rootcmd.ForgetHost(d.agent.DataDir), install.Start(ctx, install.AgentUnit))
}

// replaceState restores the backup into a temporary directory and then swaps it with the node's state,
// so that a refused backup changes nothing. It returns the directory that holds the old state.
func replaceState(ctx context.Context, ca *identity.CA, cfg controlplane.Config, f io.ReadSeeker) (aside string, err error) {
	next := cfg
	if next.DataDir, err = os.MkdirTemp(cfg.DataDir, "restore-"); err != nil {
		return "", err
	}
	defer os.RemoveAll(next.DataDir) //nolint:errcheck // a leftover directory is harmless
	next.PKIDir, next.Join = next.DataDir, knownNodes(cfg)
	if err = install.IssueNode(ca, next); err == nil {
		_, err = controlplane.Restore(ctx, next, f)
	}
	if errors.Is(err, controlplane.ErrClusterRuns) {
		return "", command.Fail(command.ExitRefused, "%w", err).Next("`systemctl stop tarn-controlplane` on every other server is enough; then repeat the command")
	}
	if err == nil {
		aside, err = install.MoveAside(cfg.DataDir)
	}
	if err == nil {
		err = os.Rename(controlplane.RaftDir(next.DataDir), controlplane.RaftDir(cfg.DataDir))
	}
	if err != nil {
		return "", err
	}
	return aside, errors.Join(install.IssueNode(ca, cfg), install.SaveAuthority(ca, cfg.PKIDir))
}

// knownNodes returns the addresses of the nodes that a stopped node or its agent knows. One of them may have joined or
// moved since a backup was taken, and still run.
func knownNodes(cfg controlplane.Config) []string {
	all := slices.Clone(cfg.Join)
	present, _ := controlplane.Inspect(cfg) // a log that is lost or damaged names no node
	for _, s := range present.Servers {
		all = append(all, s.Addr)
	}
	if d, err := readDaemons(); err == nil && d.agent != nil {
		all = append(all, d.agent.KnownNodes()...)
	}
	return all
}
