package local

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	"tarn/agent/conf"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/controlplane/notify"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// DoctorCmd is `tarn doctor`.
type DoctorCmd struct {
	// patience is how long a problem with a control-plane node or an address is examined again before it is reported.
	patience time.Duration
	// brief replaces the findings that are fine by their number.
	brief bool
}

// Run checks the clock, this machine's daemons and their connections to the control plane, and prints
// the findings.
func (c *DoctorCmd) Run(ctx context.Context, a *App) error {
	if !install.Exists(install.NodeFile) && !install.Exists(install.AgentFile) {
		return errNotSetUp(command.ExitNotFound)
	}
	if err := needRoot(); err != nil {
		return err
	}
	d, _ := readDaemons()                   // examine reports a damaged configuration
	if o := d.findOriginal(ctx); o != nil { // the other findings would be about the original, or follow from this one
		return a.printFindings([]install.Finding{o.finding()})
	}
	end, found := time.Now().Add(c.patience), examine(ctx)
	if c.patience > 0 && hasNodeProblem(found) {
		fmt.Fprintln(a.Stderr, "== wait until the control-plane nodes reach each other and this machine")
	}
	for hasNodeProblem(found) && time.Now().Before(end) {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
			found = examine(ctx)
		}
	}
	if c.patience == 0 { // these must not fail a setup, which may be that of a recovery
		own, _ := conf.Load(install.AgentFile) // a witness has none
		found = slices.Concat(found, install.CheckBackups(ctx), install.CheckIntegrity(ctx, own.Defaults()), a.checkWhoIsTold(ctx))
	}
	if c.brief && a.Output == "table" {
		found = summarized(found)
	}
	return a.printFindings(found)
}

// checkWhoIsTold says where a node's critical problems go, if its cluster has no receiver. Other checks report a cluster
// that does not answer.
func (a *App) checkWhoIsTold(ctx context.Context) []install.Finding {
	if !install.Exists(install.NodeFile) {
		return nil
	}
	api, err := a.API.Client()
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, command.ConnectTimeout)
	defer cancel()
	list, err := api.Notify.ListReceivers(ctx, &tarnv1.ListReceiversRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	if err != nil || len(list.GetReceivers()) > 0 {
		return nil
	}
	if (notify.RootMail{Socket: install.MailSocket, Program: notify.Sendmail}).Works() {
		return []install.Finding{install.Fine("mail", "critical problems go to root's mail; `tarn notify add --help` shows other ways")}
	}
	const text = "this machine has no mail, so critical problems go only to the journal; `tarn notify add --help` shows other ways"
	return []install.Finding{{Level: install.Note, Subject: "mail", Text: text}}
}

// summarized returns the findings that need attention, after one that counts the others.
func summarized(all []install.Finding) []install.Finding {
	rest := slices.DeleteFunc(slices.Clone(all), func(f install.Finding) bool { return f.Level == install.OK })
	passed := install.Fine("checks", "%d have passed; `tarn doctor` lists them", len(all)-len(rest))
	return slices.Insert(rest, 0, passed)
}

// hasNodeProblem reports whether a finding may end when all nodes have caught up with the leader. Until then, a node
// may probe a former address of this machine.
func hasNodeProblem(all []install.Finding) bool {
	return slices.ContainsFunc(problemsOf(all), func(f install.Finding) bool { return f.Subject == "node" || f.Subject == "address" })
}

func examine(ctx context.Context) []install.Finding {
	e := &examination{found: []install.Finding{install.CheckClock()}}
	e.checkLocalNode(ctx)
	e.checkLocalAgent(ctx)
	e.add(install.CheckFirewall(ctx, e.ports)...)
	if e.material != nil {
		e.checkCluster(ctx)
	}
	e.add(checkGossip(ctx, e.answers)...)
	if cause, ok := install.LocalCause(); ok && hasNodeProblem(e.found) { // the advice about firewalls and takeovers would mislead
		e.found = slices.DeleteFunc(e.found, func(f install.Finding) bool { return f.Subject == "address" || f.Subject == "node" || f == cause })
		e.add(cause)
	}
	return e.found
}

func errNotSetUp(code int) error {
	return command.Fail(code, "this machine is not set up: %s has no configuration", install.ConfigDir).
		Next("`tarn setup --pool POOL --dry-run` checks it")
}

func needRoot() error {
	if os.Geteuid() != 0 {
		return command.Fail(command.ExitNotAllowed, "this needs root").Next("repeat it with sudo")
	}
	return nil
}

// examination collects the doctor's findings about this machine.
type examination struct {
	found []install.Finding
	// ids are the identities of this machine's daemons, nodes are the control-plane addresses in their
	// configurations, and material is the certificate and key of one daemon.
	ids, nodes []string
	material   *identity.Material
	// ports are the addresses, host:port, that other machines connect to.
	ports []string
	// answers are those of the nodes, or nil.
	answers []*tarnv1.ControlNode
	// cable is the agent's address, if that is only for replication.
	cable string
}

func (e *examination) add(found ...install.Finding) {
	for _, f := range found {
		if !slices.Contains(e.found, f) {
			e.found = append(e.found, f)
		}
	}
}

// configLoaded reports whether a daemon's configuration was loaded, given the error of loading it. It
// adds a finding if the file exists but is invalid.
func (e *examination) configLoaded(file string, err error) bool {
	if err != nil && install.Exists(file) {
		e.add(install.Wrong("config", "edit it until `tarn config check "+file+"` passes", "%v", err))
	}
	return err == nil
}

func (e *examination) addDaemon(pkiDir string, nodes ...string) {
	e.nodes = append(e.nodes, nodes...)
	if m, err := identity.LoadMaterial(pkiDir); err == nil && time.Now().Before(m.NotAfter()) { // the daemon's own checks report a bad certificate
		e.ids, e.material = append(e.ids, m.Identity().ID), cmp.Or(e.material, m)
	}
}

func (e *examination) checkLocalNode(ctx context.Context) {
	cfg, err := controlplane.LoadConfig(install.NodeFile)
	if cfg = cfg.Defaults(); e.configLoaded(install.NodeFile, err) {
		e.add(append(install.CheckNode(cfg), checkNodeRuns(ctx, cfg))...)
		e.addDaemon(cfg.PKIDir, controlplane.WithMembers(append([]string{cfg.Advertise}, cfg.Join...), cfg.DataDir)...)
		e.ports = append(e.ports, cfg.Advertise)
	}
}

func checkNodeRuns(ctx context.Context, cfg controlplane.Config) install.Finding {
	if controlplane.WasRemoved(cfg.DataDir) {
		return install.Wrong("daemon", rejoinHint, "this node was removed from the cluster, so %s does not start", install.NodeUnit)
	}
	return install.CheckReady(ctx, install.NodeUnit, cfg.Admin.Listen)
}

func (e *examination) checkLocalAgent(ctx context.Context) {
	cfg, err := conf.Load(install.AgentFile)
	if cfg = cfg.Defaults(); e.configLoaded(install.AgentFile, err) {
		e.add(install.CheckAgent(cfg)...)
		e.add(install.CheckStorage(ctx, cfg)...)
		e.add(install.CheckLines(ctx, cfg.Listen)...)
		if e.addDaemon(cfg.PKIDir, cfg.KnownNodes()...); cfg.Offsite.Enabled {
			e.ids = nil // the nodes need not reach it
			e.add(checkContact(cfg))
		} else {
			e.ports = append(e.ports, cfg.Advertise, cfg.NFSAddress())
		}
		if cfg.HasTwoAddresses() {
			e.cable = cfg.Advertise
		}
	}
}

// checkCluster asks each control-plane node for its clock, and whether it can reach this machine.
func (e *examination) checkCluster(ctx context.Context) {
	if first, _ := askNode(ctx, e.material, e.nodes, nil); len(first.GetMembers()) > 0 { // without an answer, keep the configured addresses
		e.nodes = addressesOf(first.GetMembers())
	}
	found := install.CheckNodes(ctx, e.nodes)
	nodes, errs := make([]*tarnv1.ControlNode, len(found)), make([]error, len(found))
	for i, f := range found {
		if f.Level == install.OK {
			nodes[i], errs[i] = askNode(ctx, e.material, e.nodes[i:i+1], e.ids)
		}
	}
	e.spareCable(nodes)
	e.answers = nodes
	for i, f := range found {
		if f.Level == install.OK {
			f = e.judgeNode(e.nodes[i], nodes[i], errs[i])
		}
		e.add(f)
	}
}

// spareCable turns it into a note that a node does not reach the address for replication, if the node of another
// machine does. A witness is on no cable.
func (e *examination) spareCable(nodes []*tarnv1.ControlNode) {
	lacks := func(n *tarnv1.ControlNode) bool { return slices.Contains(n.GetUnreached(), e.cable) }
	if !slices.ContainsFunc(nodes, func(n *tarnv1.ControlNode) bool { return n != nil && !slices.Contains(e.ids, n.GetId()) && !lacks(n) }) {
		return
	}
	for _, n := range nodes {
		if lacks(n) {
			n.Unreached = slices.DeleteFunc(n.Unreached, func(at string) bool { return at == e.cable })
			e.add(install.Finding{Level: install.Note, Subject: "address", Text: fmt.Sprintf("%s does not reach %s, so it can keep no copy of this host's shares", cmp.Or(n.GetName(), n.GetId()), e.cable)})
		}
	}
}

// judgeNode returns the finding about the answer of the node at address.
func (e *examination) judgeNode(address string, node *tarnv1.ControlNode, err error) install.Finding {
	switch off := time.Since(node.GetNow().AsTime()).Abs(); {
	case err != nil:
		return unanswered(address, err)
	case slices.Equal(node.GetUnreached(), []string{e.cable}):
		return install.Wrong("address", "check the cable and the firewall; `tarn setup --replication-address ADDRESS` moves the copies to another network",
			"the node at %s does not reach %s, the address for replication", address, e.cable)
	case len(node.GetUnreached()) > 0:
		return install.Wrong("address", "start the daemon, and let its port through the firewall", "the node at %s does not reach %s", address, strings.Join(node.GetUnreached(), ", "))
	case off > time.Minute:
		return install.Wrong("clock", install.SetClock, "differs by %s from that of %s", off.Round(time.Second), address)
	case node.GetWaitsFor() != "":
		return install.Wrong("node", "", "%s: %s", address, node.GetWaitsFor())
	}
	if len(e.ids) == 0 {
		return install.Fine("node", "%s answers", strings.TrimSpace(node.GetName()+" "+address))
	}
	return install.Fine("node", "%s answers, and reaches this machine", strings.TrimSpace(node.GetName()+" "+address))
}

// unanswered describes the failed call of a node that has just accepted a connection.
func unanswered(address string, err error) install.Finding {
	if connect.IsWireError(err) {
		return install.Wrong("node", "tarn doctor, there", "%s: %s", address, command.ErrorText(err))
	}
	return install.Wrong("node", display.CheckLine,
		"%s accepts connections, so it is not off, but does not answer: %s", address, command.ErrorText(err))
}

// askNode calls GetNode on the first node that answers. It authenticates with m, and asks the node to
// probe the daemons in reachIDs.
func askNode(ctx context.Context, m *identity.Material, addresses, reachIDs []string) (*tarnv1.ControlNode, error) {
	api, err := client.New(client.Config{Addresses: addresses, TLS: m.ClientConfig(identity.RoleControl), Reach: command.ConnectTimeout, Patience: 2 * command.LeaderPatience})
	if err != nil {
		return nil, err
	}
	defer api.Close()
	return api.Operator.GetNode(ctx, &tarnv1.GetNodeRequest{ReachIds: reachIDs})
}

func addressesOf(servers []*tarnv1.RaftServer) (all []string) {
	for _, s := range servers {
		all = append(all, s.GetAddress())
	}
	return all
}

// printFindings prints the findings, and returns an error if any of them is a problem.
func (a *App) printFindings(all []install.Finding) error {
	if a.Output == "table" {
		writeFindings(a.Stdout, all)
	} else if err := a.PrintMachine(a.Stdout, all); err != nil {
		return err
	}
	if n := len(problemsOf(all)); n > 0 {
		return command.Fail(command.ExitFailure, "%s found", command.Plural(n, "problem"))
	}
	return nil
}

// printProblems prints the findings that are problems to stderr, as possible causes of a daemon's
// failure.
func (a *App) printProblems(all []install.Finding) { writeFindings(a.Stderr, problemsOf(all)) }

func problemsOf(all []install.Finding) []install.Finding {
	return slices.DeleteFunc(slices.Clone(all), func(f install.Finding) bool { return f.Level != install.Problem })
}

func writeFindings(w io.Writer, all []install.Finding) {
	for _, f := range all {
		fmt.Fprintf(w, "%-8s %-12s %s\n", f.Level, f.Subject, command.Sentence(f.Text))
		if f.Fix != "" {
			fmt.Fprintf(w, "%21s next: %s\n", "", f.Fix)
		}
	}
}
