package reconcile

import (
	"fmt"
	"testing"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// flawOn says whether the replica on a host has one of some flaws.
func flawOn(host string, f flaws) func(*scene) string {
	return func(sc *scene) string { return fmt.Sprint(sc.flawsOf(sc.s, sc.on(host))&f != 0) }
}

func hasStatus(host string, status tarnv1.Status) change {
	return func(sc *scene) { sc.on(host).Status = status }
}

func lacksDeadman(host string) change {
	return func(sc *scene) { sc.obs.Hosts[host].FenceClass = tarnv1.FenceClass_FENCE_CLASS_NONE }
}

func TestTermsOfAReplicaThatIsGoing(t *testing.T) {
	playVariants(t, nil, flawOn("b", flawGoing), []variant{
		{"it stays", nil, "false"},
		{"it is being deleted", with(hasStatus("b", tarnv1.Status_STATUS_DELETING)), "true"},
		{"it is being released", with(hasStatus("b", tarnv1.Status_STATUS_UNMANAGE_STARTING)), "true"},
	})
}

func TestTermsOfAHostThatIsDown(t *testing.T) {
	playVariants(t, nil, flawOn("b", flawHostDown), []variant{
		{"it reports", nil, "false"},
		{"the log still has it down", with(func(sc *scene) { sc.host("b").State = tarnv1.HostState_HOST_STATE_DOWN }), "true"},
		{"the log still has it up", with(targetFallsSilent), "true"},
	})
}

func TestOnlyAHostThatRegisteredADeadmanMissesIt(t *testing.T) {
	playVariants(t, with(lacksDeadman("b")), flawOn("b", flawNoDeadman), []variant{
		{"it had one", nil, "true"},
		{"it never had one", with(func(sc *scene) { sc.host("b").FenceClass = tarnv1.FenceClass_FENCE_CLASS_NONE }), "false"},
	})
}

func TestOnlyAShareWithRulesNeedsAnNFSServer(t *testing.T) {
	noServer := func(sc *scene) { sc.host("b").Capabilities["nfs_server"] = "false" }
	rule := func(sc *scene) {
		sc.commit(&raftv1.Command{Verb: &raftv1.Command_AllowAccess{AllowAccess: &raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{
			Id: "rule", ShareId: "s", AccessType: "ip", AccessTo: "10.0.0.0/8", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW,
		}}}})
	}
	playVariants(t, nil, flawOn("b", flawNoExport), []variant{
		{"a rule and a server", with(rule), "false"},
		{"a rule and no server", with(rule, noServer), "true"},
		{"neither", with(noServer), "false"},
	})
}

func TestTermsOfAReplicaInALostZone(t *testing.T) {
	lost := func(zone string) change { return func(sc *scene) { sc.lostZone = zone } }
	playVariants(t, nil, flawOn("b", flawLostZone), []variant{
		{"its own zone", with(lost("z-b")), "true"},
		{"another zone", with(lost("z-a")), "false"},
		{"none is lost, and it has none", with(func(sc *scene) { sc.on("b").AvailabilityZone = "" }), "false"},
	})
}

func TestShareNetworkAloneEndsNoAddress(t *testing.T) {
	playVariants(t, nil, flawOn("b", flawEndsAddress), []variant{
		{"a share without an address", with(func(sc *scene) { sc.s.ShareNetworkId = "net" }), "false"},
	})
}

func TestBackupNeedsNoKey(t *testing.T) {
	encrypted := func(sc *scene) { sc.s.ExtraSpecs[extraspec.EncryptionKey] = "true" }
	playVariants(t, with(encrypted), flawOn("b", noKey), []variant{
		{"a copy that names no key", nil, "true"},
		{"a backup that names none", with(asBackup), "false"},
		{"a copy that lacks it", with(lacksKey("b")), "true"},
		{"a backup that lacks it", with(asBackup, lacksKey("b")), "false"},
	})
}

func TestCopyIsBehindBeforeTheLogSaysSo(t *testing.T) {
	playVariants(t, nil, flawOn("b", flawBehind), []variant{
		{"a small lag", nil, "false"},
		{"an unknown lag", with(neverReported("b")), "true"},
		{"a lag beyond the RPO", with(timePasses), "true"},
	})
}

func TestOnlyAReportMakesACopyEmpty(t *testing.T) {
	playVariants(t, nil, flawOn("b", flawNoData), []variant{
		{"it reports no snapshot", with(targetHasNoData), "true"},
		{"it has not reported", with(unreported("b")), "false"},
	})
}

func TestTermsOfACopyThatIsNotReady(t *testing.T) {
	notReady := func(sc *scene) { sc.said("b").Ready = false }
	playVariants(t, nil, flawOn("b", flawNotReady), []variant{
		{"it is ready", nil, "false"},
		{"it is not", with(notReady), "true"},
		{"damage is a flaw of its own", with(notReady, func(sc *scene) { sc.said("b").Damaged = true }), "false"},
		{"it follows an earlier epoch", with(func(sc *scene) { sc.f.Epoch++ }), "true"},
	})
}
