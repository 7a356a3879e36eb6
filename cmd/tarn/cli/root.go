package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"unicode"

	"github.com/alecthomas/kong"

	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/local"
)

// root is the grammar of the command line.
type root struct {
	command.Globals

	Setup     local.SetupCmd   `cmd:"" help:"Set this machine up as a server of a new or an existing cluster."`
	Doctor    local.DoctorCmd  `cmd:"" help:"Check this machine, and print a fix for each problem."`
	Replicate replicateCmd     `cmd:"" help:"Serve an existing dataset, and keep a copy of it on another server."`
	Takeover  takeoverCmd      `cmd:"" help:"Fail over from a server that is off, as in: tarn takeover --s1-is-off."`
	Recover   recoverCmd       `cmd:"" help:"Bring a share, or one member of a tree, back from a copy. It overwrites nothing."`
	Restore   local.RestoreCmd `cmd:"" help:"Restore the control plane from a backup, on this machine."`

	AllowDataset local.AllowDatasetCmd `cmd:"" name:"allow-dataset" help:"As root, let tarn keep a dataset of this machine in place, also below /var or /opt."`

	ShareType shareTypeCmd `cmd:"" help:"Named sets of extra specs that control placement and replication."`
	Share     shareCmd     `cmd:"" help:"File shares."`
	Group     groupCmd     `cmd:"" help:"Trees of datasets that are replicated and moved as one."`
	Replica   replicaCmd   `cmd:"" help:"Copies of a share on other pools or hosts."`
	Snapshot  snapshotCmd  `cmd:"" help:"Snapshots of a share, on all its replicas."`
	Access    accessCmd    `cmd:"" help:"Rules for which clients may access a share."`
	Lock      lockCmd      `cmd:"" help:"Protect shares and access rules against deletion."`
	Quota     quotaCmd     `cmd:"" help:"Limits of projects, users and share types."`
	Message   messageCmd   `cmd:"" help:"Messages that explain why a background operation failed."`
	Events    eventsCmd    `cmd:"" help:"List recent changes, or print them as they happen with --follow."`

	AddressPool  addressPoolCmd  `cmd:"" help:"Pools of service addresses, which move with a share from host to host."`
	ShareNetwork shareNetworkCmd `cmd:"" help:"Tenants' networks in which shares are served."`
	ShareServer  shareServerCmd  `cmd:"" help:"The NFS servers that hosts run in share networks."`

	Host             hostCmd     `cmd:"" help:"Storage hosts."`
	Pool             poolCmd     `cmd:"" help:"Storage pools, as the scheduler sees them."`
	Offsite          offsiteCmd  `cmd:"" help:"Copies on a host far away, and the way back from them."`
	AvailabilityZone zoneCmd     `cmd:"" name:"availability-zone" help:"Availability zones."`
	User             userCmd     `cmd:"" help:"Users with a token, and revoked certificates."`
	Policy           policyCmd   `cmd:"" help:"Rules for which users may perform which actions."`
	Notify           notifyCmd   `cmd:"" help:"Receivers of notifications: mail, webhooks, ntfy and heartbeats."`
	Operator         operatorCmd `cmd:"" help:"Administration of the control plane."`
	Status           statusCmd   `cmd:"" help:"Show the health of the cluster, its shares and their replication lag."`
	UI               uiCmd       `cmd:"" name:"ui" help:"Serve the web pages on loopback with your credentials, and print a link that logs in once."`
	Check            checkCmd    `cmd:"" help:"Check the cluster for Nagios, Icinga or cron. Exit codes: 0 (OK), 1 (warning), 2 (critical), 3 (unknown). With -q it prints nothing if all is well."`

	Prometheus prometheusCmd `cmd:"" help:"Print a scrape configuration with which Prometheus finds all nodes and agents."`

	Pki  local.PKICmd  `cmd:"" help:"An offline certificate authority."`
	Join local.JoinCmd `cmd:"" help:"Exchange a join token for certificate files."`

	Controlplane local.ControlplaneCmd `cmd:"" help:"Run a control-plane node."`
	Agent        local.AgentCmd        `cmd:"" help:"Run the agent of a storage host."`
	Deadman      local.DeadmanCmd      `cmd:"" hidden:"" help:"Stop serving datasets whose lease has expired. The agent starts this process."`
	Helper       local.HelperCmd       `cmd:"" help:"Run the root process that performs privileged operations for an unprivileged agent."`
	Conf         local.ConfigCmd       `cmd:"" name:"config" help:"Configuration files."`

	Dev        local.DevCmd  `cmd:"" help:"Run a cluster of real processes on this machine, for experiments."`
	Demo       local.DemoCmd `cmd:"" help:"Demonstrate tarn on a local cluster, and verify every step."`
	Runbook    runbookCmd    `cmd:"" help:"Print the instructions for handling an alert."`
	Version    versionCmd    `cmd:"" help:"Print the version; tarn --version does the same."`
	Completion completionCmd `cmd:"" help:"Print a shell completion script."`
	Complete   completeCmd   `cmd:"" name:"__complete" hidden:"" help:"Print the completions for a command line."`
}

const description = `tarn replicates file shares between ZFS storage hosts.

Objects that have a name can be given by name or by id. A replica can be given as SHARE/ZONE, SHARE/HOST or SHARE/active.
Exit codes: 0 done, 1 failed, 2 wrong usage or invalid value, 3 not found, 4 refused, 5 unavailable or timed out, 6 not allowed, 130 interrupted.`

// Run executes one command line and returns its exit code. args excludes the program's name; env has
// the form of os.Environ. Cancelling ctx shuts daemons down gracefully and interrupts every other
// command at once. Run never calls os.Exit.
func Run(ctx context.Context, args, env []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return Program{}.Run(ctx, args, env, stdin, stdout, stderr)
}

// Program is the command line of one build.
type Program struct {
	// Version is the version of the release. If it is empty, the Go module's version is reported.
	Version string
}

// Run is like the function Run. The commands and daemons report p.Version.
func (p Program) Run(ctx context.Context, args, env []string, stdin io.Reader, stdout, stderr io.Writer) int {
	a := newApp(env, stdin, stdout, stderr)
	a.Version, a.Revision = buildInfo(p.Version)
	code := run(ctx, args, a)
	if a.api != nil {
		a.api.Close()
	}
	return code
}

func run(ctx context.Context, args []string, a *app) int {
	var grammar root
	exited := -1
	parser, err := newParser(&grammar, a, func(code int) { exited = code })
	if err != nil {
		fmt.Fprintln(a.stderr, "tarn:", err)
		return exitFailure
	}
	if len(args) == 0 {
		args = []string{"--help"}
	}
	parsed, err := parser.Parse(expandShorthands(args))
	if exited >= 0 {
		return exited
	}
	if err != nil && commandPath(parsed, err) == "check " { // kong's exit code 2 would mean CRITICAL to a monitoring system
		return a.report(a.reportUnknown(err))
	}
	if err != nil {
		return a.report(usage("%w", err).next("%s", usageHint(err, commandPath(parsed, err))))
	}
	if err := refuseEmpty(parsed); err != nil {
		return a.report(err)
	}
	a.Globals = grammar.Globals
	a.Because = strings.Join(strings.FieldsFunc(a.Because, unicode.IsControl), " ") // it is sent in an HTTP header
	a.parser = parser
	a.key = mintKey(parsed)
	if verb := parsed.Selected(); verb != nil && (verb.Name == "list" || verb.Name == "show") {
		a.staleAfter = command.LeaderPatience
	}
	parsed.BindTo(ctx, (*context.Context)(nil))
	err = parsed.BindToProvider(a.client)
	if err == nil {
		err = parsed.Run(a, &local.App{App: a.App, API: localAPI{a}})
	}
	// Results are printed even if the command failed halfway.
	if untold := a.PrintResults(); err == nil {
		err = untold
	}
	if err != nil {
		return a.report(a.explainEarlyExit(ctx, err))
	}
	return exitOK
}

// expandShorthands rewrites the two forms that the grammar does not describe: a leading --version,
// and takeover's --NAME-is-off. As a global flag, --version would be a flag of every command.
func expandShorthands(args []string) []string {
	args = expandOffFlags(args)
	if len(args) > 0 && args[0] == "--version" {
		args[0] = "version"
	}
	return args
}

// Grammar returns the parser's model of all commands and flags, for generating documentation.
func Grammar() (*kong.Application, error) {
	parser, err := newParser(new(root), newApp(nil, nil, io.Discard, io.Discard), func(int) {})
	if err != nil {
		return nil, err
	}
	return parser.Model, nil
}

func newParser(grammar *root, a *app, exit func(int)) (*kong.Kong, error) {
	parser, err := kong.New(grammar,
		kong.Name("tarn"),
		kong.Description(description),
		kong.Writers(a.stdout, a.stderr),
		kong.Exit(exit),
		// Parse a negative number as a value, not as a flag: the server decides whether it is valid.
		kong.WithHyphenPrefixedParameters(true),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true, WrapUpperBound: 110}),
		kong.Resolvers(envResolver(a.Env)),
		decimals(),
	)
	if err != nil {
		return nil, fmt.Errorf("build command line: %w", err)
	}
	return parser, nil
}

// envResolver resolves flags from the environment that was passed to Run, not from the process's
// environment.
func envResolver(env map[string]string) kong.Resolver {
	return kong.ResolverFunc(func(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
		for _, name := range flag.Tag.Envs {
			if v, ok := env[name]; ok {
				return v, nil
			}
		}
		return nil, nil
	})
}

// commandPath returns the subcommands that were parsed before the error, each followed by a space.
// Hints use it to name the right --help.
func commandPath(parsed *kong.Context, err error) string {
	if pe, ok := err.(*kong.ParseError); ok && parsed == nil {
		parsed = pe.Context
	}
	if parsed == nil {
		return ""
	}
	var words []string
	for _, p := range parsed.Path {
		if p.Command != nil {
			words = append(words, p.Command.Name)
		}
	}
	if len(words) == 0 {
		return ""
	}
	return strings.Join(words, " ") + " "
}
