package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"tarn/agent"
	"tarn/cmd/tarn/install"
	"tarn/controlplane"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

type doctorCmd struct{}

func (c *doctorCmd) Run(ctx context.Context, a *app) error {
	if !install.Exists(install.NodeFile) && !install.Exists(install.AgentFile) {
		return fail(exitNotFound, "this machine is not set up: %s has no configuration", install.ConfigDir).next("`tarn setup --pool POOL --dry-run` checks it")
	}
	if err := needRoot(); err != nil {
		return err
	}
	e := &examination{found: []install.Finding{install.CheckClock()}}
	e.node(ctx)
	e.agent(ctx)
	if e.material != nil {
		e.cluster(ctx)
	}
	return a.printFindings(e.found)
}

func needRoot() error {
	if os.Geteuid() != 0 {
		return fail(exitNotAllowed, "this needs root").next("repeat it with sudo")
	}
	return nil
}

// examination gathers the findings of one machine.
type examination struct {
	found []install.Finding
	// ids are those of its daemons, material the identity of one of them, nodes the ones that they know.
	ids, nodes []string
	material   *identity.Material
}

func (e *examination) add(found ...install.Finding) {
	for _, f := range found {
		if !slices.Contains(e.found, f) {
			e.found = append(e.found, f)
		}
	}
}

// configured reports that a daemon has a configuration that could be read.
func (e *examination) configured(file string, err error) bool {
	if err != nil && install.Exists(file) {
		e.add(install.Wrong("config", "edit it until `tarn config check "+file+"` passes", "%v", err))
	}
	return err == nil
}

func (e *examination) daemon(pkiDir string, nodes ...string) {
	e.nodes = append(e.nodes, nodes...)
	if m, err := identity.LoadMaterial(pkiDir); err == nil && time.Now().Before(m.NotAfter()) { // else it is a finding
		e.ids, e.material = append(e.ids, m.Identity().ID), cmp.Or(e.material, m)
	}
}

func (e *examination) node(ctx context.Context) {
	cfg, err := controlplane.LoadConfig(install.NodeFile)
	if cfg = cfg.Defaults(); e.configured(install.NodeFile, err) {
		e.add(append(install.CheckNode(cfg), install.CheckReady(ctx, install.NodeUnit, cfg.Admin.Listen))...)
		e.daemon(cfg.PKIDir, append([]string{cfg.Advertise}, cfg.Join...)...)
	}
}

func (e *examination) agent(ctx context.Context) {
	cfg, err := agent.LoadConfig(install.AgentFile)
	if cfg = cfg.Defaults(); e.configured(install.AgentFile, err) {
		e.add(install.CheckAgent(cfg)...)
		e.add(append(install.CheckStorage(ctx, cfg), install.CheckReady(ctx, install.AgentUnit, cfg.Admin.Listen))...)
		e.daemon(cfg.PKIDir, cfg.Join...)
	}
}

// cluster asks each control-plane node for its time, and whether it reaches this machine.
func (e *examination) cluster(ctx context.Context) {
	if first, _ := askNode(ctx, e.material, e.nodes, nil); len(first.GetMembers()) > 0 { // else the configured ones are tried
		e.nodes = addressesOf(first.GetMembers())
	}
	for i, f := range install.CheckNodes(ctx, e.nodes) {
		if f.Level == install.OK {
			f = e.judge(ctx, e.nodes[i])
		}
		e.add(f)
	}
}

func (e *examination) judge(ctx context.Context, address string) install.Finding {
	node, err := askNode(ctx, e.material, []string{address}, e.ids)
	switch off := time.Since(node.GetNow().AsTime()).Abs(); {
	case err != nil:
		return install.Wrong("node", "tarn doctor, there", "%s: %s", address, sentence(err))
	case len(node.GetUnreached()) > 0:
		return install.Wrong("address", "start the daemon, and let its port through the firewall", "the node at %s does not reach %s", address, strings.Join(node.GetUnreached(), ", "))
	case off > time.Minute:
		return install.Wrong("clock", install.SetClock, "differs by %s from that of %s", off.Round(time.Second), address)
	case node.GetWaitsFor() != "":
		return install.Wrong("node", "", "%s: %s", address, node.GetWaitsFor())
	}
	return install.Fine("node", "%s answers, and reaches this machine", strings.TrimSpace(node.GetName()+" "+address))
}

// askNode calls GetNode of the first node that answers, as a daemon of this machine.
func askNode(ctx context.Context, m *identity.Material, addresses, reachIDs []string) (*tarnv1.ControlNode, error) {
	api, err := client.New(client.Config{Addresses: addresses, TLS: m.ClientConfig(identity.RoleControl), Reach: reach, Patience: 2 * leaderPatience})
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

// printFindings returns an error if one of them is a problem.
func (a *app) printFindings(all []install.Finding) error {
	if a.Output == "table" {
		writeFindings(a.stdout, all)
	} else if err := printMachine(a, a.stdout, all); err != nil {
		return err
	}
	if n := len(problemsOf(all)); n > 0 {
		return fail(exitFailure, "%s found", counted(n, "problem"))
	}
	return nil
}

// explain prints what may be why a daemon has failed.
func (a *app) explain(all []install.Finding) { writeFindings(a.stderr, problemsOf(all)) }

func problemsOf(all []install.Finding) []install.Finding {
	return slices.DeleteFunc(slices.Clone(all), func(f install.Finding) bool { return f.Level != install.Problem })
}

func writeFindings(w io.Writer, all []install.Finding) {
	for _, f := range all {
		fmt.Fprintf(w, "%-8s %-12s %s\n", f.Level, f.Subject, printable(f.Text))
		if f.Fix != "" {
			fmt.Fprintf(w, "%21s next: %s\n", "", f.Fix)
		}
	}
}
