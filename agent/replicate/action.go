package replicate

import (
	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// kind identifies an action. Its text appears in logs and error messages.
type kind string

// The kinds of actions. Each is idempotent and may be interrupted at any point.
const (
	doIdle            kind = "idle"
	doRefuse          kind = "refuse"
	doCreate          kind = "create dataset"
	doClone           kind = "clone snapshot"
	doInstallStaging  kind = "adopt received dataset"
	doLoadKey         kind = "load encryption key"
	doMark            kind = "mark dataset"
	doNote            kind = "update marks"
	doKeepFlags       kind = "keep flags of streams"
	doAbort           kind = "abort receive"
	doAbortStaging    kind = "abort staged receive"
	doResize          kind = "set size"
	doSetQuotas       kind = "set quotas"
	doLiftQuotas      kind = "lift quotas"
	doMarkQuotas      kind = "record quotas"
	doForgetQuotas    kind = "forget former quotas"
	doForgetLacked    kind = "forget lacked properties"
	doForgetBarrier   kind = "forget former barrier"
	doNoteEnclosure   kind = "note closed directory"
	doWritable        kind = "set writable"
	doReadOnly        kind = "set read-only"
	doMount           kind = "mount"
	doUnmount         kind = "unmount"
	doRoot            kind = "set root directory"
	doExport          kind = "export"
	doUnexport        kind = "unexport"
	doPull            kind = "pull"
	doPullStaging     kind = "pull everything"
	doReadLog         kind = "read intent log"
	doSealHead        kind = "snapshot diverged head"
	doDropEmptyFork   kind = "remove snapshots without changes"
	doPutAside        kind = "put aside"
	doRebase          kind = "clone common snapshot"
	doPromote         kind = "promote clone"
	doFinishAside     kind = "record divergent copy"
	doFinal           kind = "final snapshot"
	doUnseal          kind = "make a state of a seal"
	doNotePeers       kind = "note peers"
	doRetire          kind = "remove user snapshots"
	doDropSnapshots   kind = "drop snapshots"
	doDestroy         kind = "destroy dataset"
	doDropStaging     kind = "destroy staging"
	doGone            kind = "gone"
	doPrune           kind = "prune snapshots"
	doSnapshot        kind = "take snapshot" // done by the cadence; used only in error reports
	doCompare         kind = "compare with the active replica"
	doAdoptSnaps      kind = "adopt snapshots"
	doRecord          kind = "record what the dataset is like"
	doFree            kind = "unmount the dataset to adopt"
	doAdoptDataset    kind = "adopt dataset"
	doStartTarget     kind = "start the share's systemd target"
	doStopTarget      kind = "stop the units that are bound to the share"
	doClaim           kind = "claim name and path"
	doDropMountUnit   kind = "keep systemd from mounting the dataset"
	doLeaveLegacy     kind = "replace the legacy mount"
	doPath            kind = "keep mountpoint"
	doUnbar           kind = "make mountable"
	doUntie           kind = "release holds"
	doGiveBack        kind = "give back dataset"
	doAskProperties   kind = "ask for the share's properties"
	doProperties      kind = "copy properties"
	doExamineTail     kind = "examine another tool's snapshots"
	doClearTail       kind = "remove another tool's snapshots"
	doKeepStates      kind = "keep states as snapshots"
	doMove            kind = "repeat a rename"
	doDropPlaceholder kind = "destroy placeholder"
	doReunite         kind = "take children back"
	doTakeOffer       kind = "look for an offered copy"
	doTakeFormerRoot  kind = "take over the former root"
	doReadKey         kind = "look for a changed key"
	doCheckSecrets    kind = "look for tarn's own keys"
)

// action is the next thing to do. The fields that a kind does not need are zero.
type action struct {
	kind kind
	// marks are the marks that doMark sets.
	marks inventory.Marks
	// readOnly makes doExport export read-only. It and writable make doMark set that property, too.
	readOnly, writable bool
	// want is the snapshot that doPullStaging pulls for a share created from a snapshot.
	want zfs.GUID
	// err and code explain doRefuse.
	err  error
	code tarnv1.ReplicaErrorCode
}

// rule pairs a condition with an action. While the action of a barrier (see must) is backing off after
// a failure, no later rule runs. Other rules (see may) are skipped while they back off.
type rule struct {
	when    bool
	barrier bool
	act     action
}

func must(when bool, a action) rule { return rule{when: when, barrier: true, act: a} }

func may(when bool, a action) rule { return rule{when: when, act: a} }

func do(k kind) action { return action{kind: k} }

func refuse(code tarnv1.ReplicaErrorCode, err error) action {
	return action{kind: doRefuse, code: code, err: err}
}
