package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/BurntSushi/toml"

	"tarn/agent"
	"tarn/cmd/tarn/install"
	"tarn/controlplane"
	"tarn/metrics"
)

type controlplaneCmd struct {
	File string `arg:"" optional:"" name:"config" help:"Path of controlplane.toml. Defaults to the value of --config." type:"path"`
}

// daemonFile returns the path of a daemon's configuration: arg, or else the value of --config.
func daemonFile(a *app, arg string) (string, error) {
	if arg != "" {
		return arg, nil
	}
	if a.Config == "" {
		return "", usage("which configuration?").next("give --config FILE; docs/reference/config.md lists every key")
	}
	return a.Config, nil
}

func (c *controlplaneCmd) Run(ctx context.Context, a *app) error {
	path, err := daemonFile(a, c.File)
	if err != nil {
		return err
	}
	cfg, err := controlplane.LoadConfig(path)
	if err != nil {
		return usage("%w", err).next("tarn config check %s", path)
	}
	cfg.Version, cfg.Revision = a.Version, a.Revision
	node := &restartingNode{cfg: cfg}
	if err = node.open(); err == nil {
		err = a.runSupervised(ctx, node)
	}
	if err != nil {
		a.printProblems(install.CheckNode(cfg.Defaults()))
	}
	if errors.Is(err, controlplane.ErrRemoved) {
		return fail(exitFailure, "%w", err).next("`tarn setup --invite` on another server prints a token for `tarn setup --rejoin TOKEN` here")
	}
	return err
}

// restartingNode is a control-plane node that is recreated whenever its Run returns ErrRestart.
type restartingNode struct {
	cfg  controlplane.Config
	node atomic.Pointer[controlplane.Node]
}

func (r *restartingNode) open() error {
	node, err := controlplane.New(r.cfg)
	if err != nil {
		return err
	}
	r.node.Store(node)
	return metrics.NewBridge(node.Registry()).Install()
}

// Run implements daemon.
func (r *restartingNode) Run(ctx context.Context) error {
	for {
		if err := r.node.Load().Run(ctx); !errors.Is(err, controlplane.ErrRestart) {
			return err
		}
		if err := r.open(); err != nil {
			return err
		}
	}
}

// Alive implements daemon.
func (r *restartingNode) Alive(ctx context.Context) error { return r.node.Load().Alive(ctx) }

// loadAgentConfig reads agent.toml. It also returns the command line that starts this program as the
// agent's dead-man.
func loadAgentConfig(a *app, arg string) (path string, cfg agent.Config, deadman []string, err error) {
	if path, err = daemonFile(a, arg); err != nil {
		return "", cfg, nil, err
	}
	if cfg, err = agent.LoadConfig(path); err != nil {
		return "", cfg, nil, usage("%w", err).next("tarn config check %s", path)
	}
	binary, err := os.Executable()
	if err != nil {
		return "", cfg, nil, fmt.Errorf("find own program: %w", err)
	}
	return path, cfg, []string{binary, "deadman"}, nil
}

type agentCmd struct {
	File string `arg:"" optional:"" name:"config" help:"Path of agent.toml. Defaults to the value of --config." type:"path"`
}

func (c *agentCmd) Run(ctx context.Context, a *app) error {
	_, cfg, deadman, err := loadAgentConfig(a, c.File)
	if err != nil {
		return err
	}
	cfg.DeadmanCommand = deadman
	cfg.Version, cfg.Revision = a.Version, a.Revision
	if err = a.runAgent(ctx, cfg); err != nil {
		a.printProblems(install.CheckAgent(cfg.Defaults()))
	}
	return err
}

// runAgent runs the agent until ctx ends or SIGHUP arrives. SIGHUP tells the agent that it is being
// restarted.
func (a *app) runAgent(ctx context.Context, cfg agent.Config) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores SIGHUP
		restart, stop := signal.NotifyContext(context.WithoutCancel(ctx), syscall.SIGHUP)
		defer stop()
		context.AfterFunc(restart, func() { end(agent.ErrRestart) })
	}
	node, err := agent.New(cfg)
	if err != nil {
		return err
	}
	if err := metrics.NewGossipBridge(node.Registry()).Install(); err != nil {
		return err
	}
	return a.runSupervised(ctx, node)
}

type helperCmd struct {
	File        string `arg:"" optional:"" name:"config" help:"Path of agent.toml. Defaults to the value of --config." type:"path"`
	DeadmanOnly bool   `help:"Only start dead-man processes, for requests on helper.deadman_socket."`
}

// Run starts the helper, the root process that performs privileged operations for an unprivileged
// agent.
func (c *helperCmd) Run(ctx context.Context, a *app) error {
	path, cfg, deadman, err := loadAgentConfig(a, c.File)
	if err != nil {
		return err
	}
	if err := agent.CheckHelperFile(path); err != nil {
		return usage("%w", err)
	}
	serving, err := a.readyNotifier()
	if err != nil {
		return err
	}
	return agent.RunHelper(ctx, cfg, agent.HelperOptions{Deadman: deadman, DeadmanOnly: c.DeadmanOnly, Serving: serving})
}

type deadmanCmd struct {
	Dir    string   `arg:"" help:"The agent's data directory."`
	Within []string `help:"Fence only this dataset and its descendants; repeatable." sep:"none"`
}

// Run takes no context on purpose: termination signals are meant for the agent, and the dead-man must
// outlive the agent.
func (c *deadmanCmd) Run(a *app) error {
	log := slog.New(slog.NewTextHandler(a.stderr, nil))
	if len(c.Within) > 0 {
		return agent.RunDeadmanWithin(c.Dir, c.Within, log)
	}
	return agent.RunDeadman(c.Dir, log)
}

type configCmd struct {
	Check  configCheck  `cmd:"" help:"Check controlplane.toml, agent.toml, client.toml or policy.yaml."`
	Policy configPolicy `cmd:"" help:"Print a policy.yaml that lists every action with its built-in rule."`
}

type configCheck struct {
	File string `arg:"" help:"Configuration file to check." type:"path"`
	Kind string `help:"Kind of file: controlplane, agent, client or policy. By default it is detected from the file's keys or name." enum:"controlplane,agent,client,policy," default:""`
}

type configPolicy struct{}

func (c *configPolicy) Run(a *app) error {
	if a.Output == "json" { // -o yaml prints the same as the default, since policy.yaml is YAML
		rules := map[string]string{}
		for _, action := range controlplane.PolicyActions() {
			rules[action.Name] = action.Allow
		}
		return printMachine(a, a.stdout, rules)
	}
	for _, action := range controlplane.PolicyActions() {
		note := ""
		if action.Reason {
			note = "  # a reason is required"
		}
		if _, err := fmt.Fprintf(a.stdout, "%q: %q%s\n", action.Name, action.Allow, note); err != nil {
			return err
		}
	}
	return nil
}

func (c *configCheck) Run(a *app) error {
	kind := c.Kind
	if kind == "" {
		var err error
		if kind, err = kindOfFile(c.File); err != nil {
			return usage("%w", err)
		}
	}
	if err := checkConfig(kind, c.File); err != nil {
		return usage("%w", err).next("docs/reference/config.md lists every key")
	}
	a.printResult(c.File, "%s: a valid %s configuration", c.File, kind)
	switch kind {
	case "policy":
		return a.printChanges(c.File)
	case "agent":
		a.printDeferredSettings(c.File)
	}
	return nil
}

// printDeferredSettings prints the settings of an agent.toml that take effect only after the host's
// replicas have been moved away.
func (a *app) printDeferredSettings(path string) {
	cfg, err := agent.LoadConfig(path)
	if err != nil {
		return // checkConfig has reported the error
	}
	for _, waits := range cfg.Waiting() {
		fmt.Fprintln(a.stderr, "tarn: but "+waits)
	}
}

// kindOfFile returns the kind of a configuration file. It decides by the extension, then by a key that
// only one kind has, then by the file's name.
func kindOfFile(path string) (string, error) {
	if ext := strings.ToLower(filepath.Ext(path)); ext == ".yaml" || ext == ".yml" {
		return "policy", nil
	}
	var any map[string]any
	if _, err := toml.DecodeFile(path, &any); err != nil {
		return "", fmt.Errorf("read %s: %w", path, err)
	}
	for _, k := range []struct{ key, kind string }{
		{"addresses", "client"}, {"pki", "client"}, {"availability_zone", "agent"}, {"pool", "agent"},
		{"bootstrap_expect", "controlplane"}, {"raft", "controlplane"}, {"hosts", "controlplane"},
	} {
		if _, ok := any[k.key]; ok {
			return k.kind, nil
		}
	}
	switch kind := strings.TrimSuffix(filepath.Base(path), ".toml"); kind {
	case "controlplane", "agent", "client":
		return kind, nil
	}
	return "", fmt.Errorf("%s: its keys do not tell what it configures: give --kind", path)
}

func checkConfig(kind, path string) error {
	var err error
	switch kind {
	case "controlplane":
		_, err = controlplane.LoadConfig(path)
	case "agent":
		_, err = agent.LoadConfig(path)
	case "policy":
		_, err = controlplane.CheckPolicy(path)
	default:
		_, err = LoadClientConfig(path)
	}
	return err
}
