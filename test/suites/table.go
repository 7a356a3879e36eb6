package main

const (
	e2e = "TARN_E2E=1"
	// The recordings of a real Manila are kept outside of the repository.
	recordings = `"${MANILA_WIRE:-$PWD/../shared/reference/manila-wire}"`
	// Permission bits do not bind root, so most end-to-end tests run without its rights.
	asNobody = `-exec "$PWD/test/as-nobody"`

	// The gate runs these tests, so no suite repeats them.
	e2eOfGate     = "TestReleased|TestManageOnRealPools"
	packageOfGate = "TestPackageContents|TestFreshMachine"

	// The tests of test/e2e that need root or the sources, those of the suites alerts and dashboards, and those that use other people's clients.
	e2eOfRoot     = "TestLostZoneWithATree|TestFileIsClosedAfterTheFence|TestPromotionTimes|TestWritableShare|TestAPIPageInGo|" + e2eOfUpgrades
	e2eOfUpgrades = "TestRollingUpgrade|TestUpgrade.*|TestNodeDoesNotStayBesideOldNodes|TestOldAgentIsRefusedAndServesOn"
	e2eOfAlerts   = "TestOneOutageIsOneNotification|TestSilencedHostHidesNoShare|TestWhyCopiesAreBehind"
	e2eOfGrafana  = "TestDashboardsInGrafana"
	e2eOfClients  = "TestTempest|TestManilaOperators|TestManilaGuide|TestManilaFailover|TestOpenStack.*|TestGophercloud"

	// These packages compute on one goroutine, where the race detector costs ten times the time and finds nothing.
	sequential = "./raftfsm ./controlplane/reconcile"
	// The daemon of a storage host, and those of its parts that have tests of their own.
	daemon           = "./agent ./agent/workers ./agent/cloneguard ./agent/ring ./agent/inquiry ./agent/assignments ./agent/rights"
	concurrentOfGate = daemon + " ./agent/deadman ./agent/lease ./agent/stream ./agent/mirror ./controlplane/consensus"
	// These packages have property tests, or generators of their own.
	seeded = sequential + " ./agent/deadman ./agent/export ./agent/lease ./agent/offsite ./agent/replicate ./agent/retention ./agent/stream " +
		"./cmd/tarn/demo ./controlplane/api ./controlplane/assignment ./controlplane/consensus ./controlplane/gossip " +
		"./controlplane/observe ./controlplane/policy ./controlplane/recovery ./controlplane/schedule ./controlplane/workflow " +
		"./internal/asof ./zfs ./zfs/dirzfs/..."
)

// gate decides whether a change lands. With warm caches it may take 20 minutes at most.
var gate = suite{name: "gate", installs: []string{"test"}, steps: []step{
	{name: "test", command: "make test", short: true},
	{name: "generated", command: "make checkgenerate"},
	{name: "race", packages: concurrentOfGate, short: true, race: true, flags: "-p 3"},
	{name: "conformance", packages: "./zfs", run: "TestConformance"},
	{name: "exports", packages: "./agent/export"},
	{name: "e2e", packages: "./test/e2e", run: e2eOfGate, env: e2e},
	{name: "manila", packages: "./test/e2e", run: "TestManilaWire", env: e2e, args: "-manila-wire " + recordings, onlyIf: condition{
		command:   `test -n "${MANILA_WIRE:-}" || test -d ` + recordings,
		otherwise: "the comparison with a real Manila did not run: its recordings are missing (MANILA_WIRE=DIR)",
	}},
	{name: "demo", command: "test/demo STORAGE=zfs"},
	{name: "package", packages: "./test/deploy", run: packageOfGate},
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
	onHost("model", step{packages: sequential + " ./test ./test/model/... ./test/suites"}),
	{name: "sim", fresh: true, steps: []step{{packages: "./test/sim", flags: "-timeout 1h", args: "-seeds 800 -trees 200"}}},
	{name: "sim-release", fresh: true, steps: []step{{packages: "./test/sim", flags: "-timeout 2h", args: "-seeds 2000 -trees 200"}}},
	{name: "mutants", steps: []step{{packages: "./test/mutants", flags: "-v -timeout 6h", args: "-mutants ${MUTANTS:-150} -after ${AFTER:-0}"}}},
	onHost("e2e",
		step{name: "root", packages: "./test/e2e", run: e2eOfRoot, env: e2e, args: "-promotions 10"},
		step{name: "nobody", packages: "./test/e2e", skip: e2eOfRoot + "|TestManilaWire|" + e2eOfGate + "|" + e2eOfClients + "|" + e2eOfAlerts + "|" + e2eOfGrafana, env: e2e, flags: asNobody},
		step{name: "demo", command: "test/demo"},
		step{name: "demo-kept", command: "test/demo STORAGE=zfs KEEP=1"},
		step{name: "demo-nobody", command: "test/as-nobody bin/tarn demo"}),
	onHost("alerts", step{packages: "./test/e2e", run: e2eOfAlerts, env: e2e, flags: asNobody}),
	onHost("dashboards", step{packages: "./test/e2e", run: e2eOfGrafana, env: e2e}),
	{name: "clients", installs: []string{"test", "clients"}, steps: []step{
		{name: "manila", packages: "./test/e2e", run: e2eOfClients, env: e2e, flags: asNobody},
		{name: "browser", packages: "./test/browser", env: e2e},
	}},
	onHost("install",
		step{name: "package", packages: "./test/deploy", skip: packageOfGate + "|TestInstall|TestProcedures|TestRecovery|TestRestores|TestSoak|TestAnsible.*|TestRPM|TestDemoOnARM64"},
		step{name: "manual", packages: "./test/deploy", run: "TestInstall", env: e2e, flags: "-parallel 6"}),
	onHost("procedures", step{packages: "./test/deploy", run: "TestProcedures", env: e2e, flags: "-timeout 1h"}),
	{name: "ansible", installs: []string{"test", "ansible"}, steps: []step{{packages: "./test/deploy", run: "TestAnsible.*", env: e2e}}},
	{name: "ports", installs: []string{"test", "ports"}, steps: []step{{packages: "./test/deploy", run: "TestRPM|TestDemoOnARM64", env: e2e}}},
	{name: "recovery", installs: []string{"test"}, fresh: true, steps: []step{{packages: "./test/deploy", run: "TestRecovery|TestRestores", env: e2e, flags: "-timeout 40m"}}},
	onHost("soak", step{packages: "./test/deploy", run: "TestSoak", env: e2e, flags: "-timeout 1h"}),
	{name: "addresses", installs: []string{"test", "chaos"}, steps: []step{{packages: "./test/addresses", env: e2e, flags: "-parallel 4"}}},
	chaos("chaos", step{skip: "TestWritable|TestChaosOfATree|TestChaosOfABackup", args: "-chaos 5m -api 60s"}),
	chaos("chaos-tree", step{run: "TestChaosOfATree", args: "-chaos 3m"}),
	chaos("chaos-backup", step{run: "TestChaosOfABackup", args: "-chaos 3m"}),
	chaos("writable", step{run: "TestWritable"}),
	onHost("schedules", step{packages: "./agent/gluster", run: "TestHostsFailInAnyOrder", flags: "-parallel 3 -timeout 1h", args: "-schedules 100"}),
	servers("clients", "TestClientsWait"),
	servers("upgrade", "TestUpgrade"),
	servers("shutdown", "TestCleanShutdown"),
	servers("tree", "TestTree"),
	servers("pulled", "TestPulledCopy"),
	servers("containers", "TestContainers"),
	servers("exports", "TestExports"),
	servers("procedures", "TestProcedures"),
	servers("lxc", "TestLXC"),
	servers("debian12", "TestDebian12"),
	servers("debian13", "TestDebian13"),
	servers("backports", "TestBackports"),
	servers("raidz", "TestFileServerKeepsAllInAnUpgrade"),
	servers("pools", "TestPools"),
	servers("backup", "TestBackup"),
	servers("years", "TestYears"),
	servers("writable", "TestWritablePowerCuts"),
	servers("disk", "TestDiskAlone"),
	servers("encryption", "TestEncryptedPools"),
	servers("kubernetes", "TestKubernetes"),
	servers("instant", "TestOneInstant"),
	servers("department", "^TestDepartment$"),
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
	return suite{name: "servers-" + row, installs: []string{"kernel"}, steps: []step{{packages: "./test/servers", run: test, env: "TARN_SERVERS=1", flags: "-timeout 2h"}}}
}

// No step selects the tests that these expressions match.
var (
	// kernelOnly need the kernel's ZFS or NFS, and so a row of test/vm/suites.
	kernelOnly = []string{
		"TestKernel", "TestKernelNFS.*", "TestKernelTree.*", "TestKernelOffsite", "TestKernelCopy.*", "TestKernelBackup", "TestKernelFiles", "TestKernelMountUnits", "TestUnprivilegedAgentExportsByTheKernel",
		"TestClientsOfOthersKeepAShareInUse", "TestWatchdogsDriver", "TestIdlePoolsAreNotWritten", "TestEncryptedSharesOnZFS",
		"TestRawStreamsReturn", "TestChangedKeyTravels", "TestZSuspendedPool", "TestVolumesAreCompared", "TestRewrittenRawBlocksAreFound",
		"TestUncompressedCacheLeavesCopiesReadable", "TestKernelRaisedRecordSize", "TestKernelUncompressedCache",
	}
	// measurements take figures or make test data, when a flag asks for it.
	measurements = []string{
		"TestChangeAmongMany", "TestManySharesDrained", "TestManilaSpeed", "TestWritableSpeed", "TestWritablePauses", "TestRecordRelease",
	}
	// parts are run by another test, in a process of their own.
	parts = []string{"TestInsideZFSFuse", "TestBetweenPowerCuts"}
)

// basics are the suites that every large change runs. They take half an hour with the gate.
const basics = "install recovery agent replicate model chaos-tree"

// risk is a kind of change, the suites that fill the rest of its hour, and the directories that suggest it.
type risk struct{ name, suites, dirs string }

// risks has the choices for a large change. A file belongs to its nearest directory here.
var risks = []risk{
	{"leases, promotion, Raft", "sim chaos", "agent/deadman agent/lease agent/rights controlplane/assignment controlplane/consensus controlplane/pair controlplane/reconcile"},
	{"foreign exports, bind mounts", "servers-exports", "agent/binds agent/foreign"},
	{"trees, mounts", "servers-tree", "agent/datasethome agent/inplace agent/treediff"},
	{"exports, boot", "servers-clients kernel-exports", "agent/export agent/units deploy"},
	{"worker, ZFS", "crashes zfs kernel-conformance", "agent zfs"},
	{"backups", "kernel-backup chaos-backup", "agent/offsite agent/privsep cmd/tarn/past"},
	{"API, commands, formats", "e2e race", "cmd controlplane internal proto raftfsm"},
	{"packages, playbooks", "ansible ports", "deploy/ansible deploy/package"},
	{"metrics, alerts", "alerts dashboards e2e", "metrics"},
	{"Manila, pages", "clients race", "controlplane/identityv3 controlplane/manila controlplane/web"},
	{"addresses", "addresses kernel-addresses servers-clients", "agent/endpoint agent/netns"},
	{"writable shares", "writable schedules kernel-writable", "agent/gluster agent/mirror"},
}
