package main

const (
	e2e = "TARN_E2E=1"
	// The recordings of a real Manila are kept outside of the repository.
	manilaWire = `-manila-wire "${MANILA_WIRE:-$PWD/../shared/reference/manila-wire}"`
	// Permission bits do not bind root, so most end-to-end tests run without its rights.
	asNobody = `-exec "$PWD/test/as-nobody"`

	// The tests of test/e2e that need root or the sources, and those that use other people's clients.
	e2eOfRoot    = "TestManageOnRealPools|TestManilaWire|TestPromotionTimes|TestWritableShare|TestAPIPageInGo|TestRollingUpgrade"
	e2eOfClients = "TestTempest|TestManilaOperators|TestManilaGuide|TestOpenStack.*|TestGophercloud"

	// These packages compute on one goroutine, where the race detector costs ten times the time and finds nothing.
	sequential = "./raftfsm ./controlplane/reconcile"
	// These packages have property tests, or generators of their own.
	seeded = sequential + " ./agent/export ./agent/lease ./agent/offsite ./agent/replicate ./agent/retention ./agent/stream " +
		"./cmd/tarn/demo ./controlplane/api ./controlplane/assignment ./controlplane/consensus ./controlplane/gossip " +
		"./controlplane/observe ./controlplane/policy ./controlplane/schedule ./zfs ./zfs/dirzfs/..."
)

// gate decides whether a change lands. With warm caches it may take 20 minutes at most.
var gate = suite{name: "gate", installs: []string{"test"}, steps: []step{
	{name: "test", command: "make test", short: true},
	{name: "generated", command: "make checkgenerate"},
	{name: "race", packages: "./agent ./agent/lease ./agent/stream ./agent/mirror ./controlplane/consensus", short: true, race: true, flags: "-p 3"},
	{name: "conformance", packages: "./zfs", run: "TestConformance"},
	{name: "exports", packages: "./agent/export"},
	{name: "e2e", packages: "./test/e2e", run: "TestReleased|TestManageOnRealPools|TestManilaWire", env: e2e, args: manilaWire},
	{name: "demo", command: "make demo STORAGE=zfs"},
	{name: "package", packages: "./test/deploy", run: "TestPackageContents|TestFreshMachine"},
}}

// suites lists the suites of this machine. Each row of test/vm/suites adds one for a virtual machine.
var suites = []suite{
	onHost("zfs", step{packages: "./zfs/... ./agent/privsep ./test/adoption ./test/divergence", race: true, flags: "-p 3 -parallel 4"}),
	onHost("replicate", step{packages: "./agent/replicate", skip: "TestCrashes.*", race: true, flags: "-parallel 4"}),
	onHost("crashes",
		step{name: "pools", packages: "./agent/replicate", run: "TestCrashes.*", flags: "-parallel 4"},
		step{name: "race", packages: "./agent/replicate", run: "TestCrashes.*", short: true, race: true, flags: "-parallel 4"}),
	onHost("agent", step{packages: "./agent/...", except: "./agent/replicate ./agent/privsep", race: true, flags: "-p 3 -parallel 4"}),
	onHost("race",
		step{name: "concurrent", packages: "./...", except: "./agent/... ./zfs/... ./test/... " + sequential, race: true, flags: "-p 3 -parallel 4"},
		step{name: "sequential", packages: sequential, short: true, race: true}),
	onHost("model", step{packages: sequential + " ./test ./test/model ./test/suites"}),
	onHost("e2e",
		step{name: "root", packages: "./test/e2e", run: e2eOfRoot, env: e2e, args: "-promotions 10 " + manilaWire},
		step{name: "nobody", packages: "./test/e2e", skip: e2eOfRoot + "|" + e2eOfClients, env: e2e, flags: asNobody},
		step{name: "demo", command: "make demo"},
		step{name: "demo-nobody", command: "test/as-nobody bin/tarn demo"}),
	onHost("clients",
		step{name: "manila", packages: "./test/e2e", run: e2eOfClients, env: e2e, flags: asNobody},
		step{name: "browser", packages: "./test/browser", env: e2e}),
	onHost("install",
		step{name: "package", packages: "./test/deploy", skip: "TestInstall|TestRecovery"},
		step{name: "manual", packages: "./test/deploy", run: "TestInstall", env: e2e, flags: "-parallel 6"}),
	{name: "recovery", installs: []string{"test"}, fresh: true, steps: []step{{packages: "./test/deploy", run: "TestRecovery", env: e2e}}},
	{name: "addresses", installs: []string{"test", "chaos"}, steps: []step{{packages: "./test/addresses", env: e2e, flags: "-parallel 4"}}},
	chaos("chaos", step{skip: "TestWritable|TestChaosOfATree|TestChaosOfABackup", args: "-chaos 5m -api 60s"}),
	chaos("chaos-tree", step{run: "TestChaosOfATree", args: "-chaos 3m"}),
	chaos("chaos-backup", step{run: "TestChaosOfABackup", args: "-chaos 3m"}),
	chaos("writable", step{run: "TestWritable"}),
	servers("clients", "TestClientsWait"),
	servers("upgrade", "TestUpgrade"),
	servers("witness", "TestWitness"),
	servers("tree", "TestTree"),
	servers("pools", "TestPools"),
	servers("backup", "TestBackup"),
	{name: "random", fresh: true, steps: []step{
		{name: "properties", packages: seeded, short: true, env: "RAPID_CHECKS=500", flags: "-p 3 -parallel 4"},
		{name: "fuzz", command: "make fuzz FUZZTIME=5s"},
	}},
}

func onHost(name string, steps ...step) suite {
	return suite{name: name, installs: []string{"test"}, steps: steps}
}

func chaos(name string, s step) suite {
	s.packages, s.env = "./test/chaos", "TARN_CHAOS=1"
	return suite{name: name, installs: []string{"test", "chaos"}, fresh: true, steps: []step{s}}
}

func servers(row, test string) suite {
	return suite{name: "servers-" + row, installs: []string{"kernel"}, steps: []step{{packages: "./test/servers", run: test, env: "TARN_SERVERS=1", flags: "-timeout 1h"}}}
}

// No step selects the tests that these expressions match.
var (
	// kernelOnly need the kernel's ZFS or NFS, and so a row of test/vm/suites.
	kernelOnly = []string{
		"TestKernel", "TestKernelNFS.*", "TestKernelTree.*", "TestKernelOffsite", "TestKernelBackup", "TestKernelFiles", "TestKernelMountUnits", "TestUnprivilegedAgentExportsByTheKernel",
		"TestClientsOfOthersKeepAShareInUse", "TestWatchdogsDriver", "TestIdlePoolsAreNotWritten", "TestEncryptedSharesOnZFS",
		"TestRawStreamsReturn", "TestChangedKeyTravels", "TestZSuspendedPool",
	}
	// measurements take figures or make test data, when a flag asks for it.
	measurements = []string{
		"TestChangeAmongMany", "TestManySharesDrained", "TestManilaSpeed", "TestWritableSpeed", "TestWritablePauses", "TestRecordRelease",
	}
	// parts are run by another test, in a process of their own.
	parts = []string{"TestInsideZFSFuse"}
)

// needs maps a directory to the suites that a change in it needs. A file belongs to its nearest directory here.
var needs = map[string]string{
	".":                       "",
	"agent":                   "agent e2e",
	"agent/adoption":          "agent replicate install kernel-adoption",
	"agent/divergent":         "zfs replicate kernel-divergence",
	"agent/endpoint":          "agent addresses kernel-addresses servers-witness",
	"agent/export":            "agent addresses kernel-exports kernel-6.1-exports servers-clients",
	"agent/gluster":           "agent writable kernel-writable kernel-writable-new",
	"agent/home":              "agent zfs replicate install kernel-tree-helpers",
	"agent/inventory":         "agent replicate crashes chaos chaos-tree kernel-trees kernel-idle",
	"agent/keys":              "agent kernel-encryption",
	"agent/lease":             "agent chaos kernel-watchdog",
	"agent/mirror":            "agent writable",
	"agent/netns":             "agent addresses kernel-reset",
	"agent/offsite":           "agent install recovery kernel-trees",
	"agent/place":             "agent replicate install servers-tree kernel-backup",
	"agent/privsep":           "zfs install kernel-agent kernel-6.1-agent kernel-backup",
	"agent/replicate":         "replicate crashes chaos kernel-replicate kernel-idle kernel-boot",
	"agent/retention":         "agent zfs replicate random kernel-divergence",
	"agent/stream":            "agent replicate random",
	"agent/tree":              "agent install chaos-tree chaos-backup kernel-trees kernel-tree-helpers",
	"cmd":                     "race e2e",
	"cmd/tarn/install":        "race install",
	"cmd/tarn/past":           "race install kernel-file",
	"cmd/tarn/local":          "race install",
	"controlplane":            "race e2e",
	"controlplane/consensus":  "race e2e chaos",
	"controlplane/identityv3": "race clients",
	"controlplane/manila":     "race clients",
	"controlplane/pair":       "race chaos install",
	"controlplane/reconcile":  "race model random e2e chaos",
	"controlplane/web":        "race clients",
	"deploy":                  "install",
	"deploy/systemd":          "install servers-clients servers-upgrade",
	"docs":                    "",
	"docs/operate":            "e2e",
	"docs/start":              "e2e install",
	"docs/use":                "e2e clients install",
	"internal":                "race",
	"metrics":                 "race e2e",
	"proto":                   "e2e clients",
	"raftfsm":                 "race model random e2e",
	"test":                    "",
	"test/addresses":          "addresses kernel-addresses kernel-trees kernel-tree-helpers kernel-backup",
	"test/adoption":           "zfs kernel-adoption",
	"test/browser":            "clients",
	"test/chaos":              "chaos chaos-tree chaos-backup writable",
	"test/deploy":             "install recovery",
	"test/divergence":         "zfs kernel-divergence",
	"test/e2e":                "e2e clients",
	"test/encryption":         "kernel-encryption",
	"test/model":              "model",
	"test/servers":            "servers-clients servers-upgrade servers-witness servers-tree servers-pools servers-backup",
	"test/vm":                 "kernel-machine",
	"test/vm/writable":        "kernel-writable",
	"zfs":                     "zfs replicate kernel-conformance kernel-zfs",
	"zfs/dirzfs":              "zfs random",
}
