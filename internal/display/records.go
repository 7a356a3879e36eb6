package display

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// Mount returns the command that mounts an export location. It returns "" if the host reports no
// mount options, for example because it does not export the share over NFS.
func Mount(l *tarnv1.ExportLocation) string {
	if l.MountOptions == nil {
		return ""
	}
	command := "mount -t nfs "
	if options := l.GetMountOptions(); options != "" {
		command += "-o " + options + " "
	}
	return command + ShellWord(l.GetPath()) + " /mnt"
}

// Lag formats a replica's lag. It returns "" if the lag is unknown.
func Lag(r *tarnv1.Replica) string {
	if r.GetObserved().GetLagIsMinimum() {
		return "at least " + Duration(r.GetObserved().GetLag())
	}
	return Duration(r.GetObserved().GetLag())
}

// ReplicaError describes the error that a replica's host reports, or else the stored one.
func ReplicaError(r *tarnv1.Replica) string {
	e := r.GetError()
	if o := r.GetObserved().GetError(); o != nil {
		e = o
	}
	if e == nil {
		return ""
	}
	text := cmp.Or(e.GetMessage(), Words(Enum(e.GetCode())))
	if e.GetRetrying() {
		text += " (trying again by itself)"
	}
	return text
}

// Placed is a record about one replica.
type Placed interface {
	GetHost() string
	GetAvailabilityZone() string
}

// Place returns the name of a replica's host, or its zone if the host is not visible, as used in
// SHARE/HOST and SHARE/ZONE.
func Place(r Placed) string {
	return cmp.Or(hostpool.Host(r.GetHost()), r.GetAvailabilityZone())
}

// PlaceAmong returns the Place of one of a share's replicas, as HOST#POOL if another one is on the same host.
func PlaceAmong[R Placed](r R, all []R) string {
	if slices.ContainsFunc(all, func(other R) bool { return Place(other) == Place(r) && other.GetHost() != r.GetHost() }) {
		return Place(r) + "#" + hostpool.Parse(r.GetHost()).Pool
	}
	return Place(r)
}

// Maker says who took the snapshot of a state.
func Maker(s *tarnv1.HistoryState) string {
	if s.GetSnapshotId() != "" {
		return "user: " + cmp.Or(s.GetSnapshotName(), s.GetSnapshotId())
	}
	return strings.ReplaceAll(Enum(s.GetMaker()), "_", " ")
}

// HostState returns a host's state, and also shows if its agent is unreachable or was refused
// registration.
func HostState(h *tarnv1.Host) string {
	switch {
	case h.GetOffsite() && h.GetRefused() == nil && h.GetState() == tarnv1.HostState_HOST_STATE_DOWN:
		return "away"
	case h.GetUnreachableAt() != nil && h.GetState() == tarnv1.HostState_HOST_STATE_UP && h.GetRefused() == nil:
		return "unreachable"
	case h.GetRefused() == nil:
		return Enum(h.GetState())
	case h.GetState() == tarnv1.HostState_HOST_STATE_UNSPECIFIED:
		return "refused"
	}
	return Enum(h.GetState()) + ", refused"
}

// Fence returns a host's fence class, with the weaker class now in effect and the reason if
// fencing is impaired.
func Fence(h *tarnv1.Host) string {
	text, now := Enum(h.GetFenceClass()), h.GetFenceClassNow()
	if now != tarnv1.FenceClass_FENCE_CLASS_UNSPECIFIED && now < h.GetFenceClass() {
		text += ", but " + Enum(now) + " at the moment"
	}
	if h.GetFenceTrouble() != "" {
		text += ": " + h.GetFenceTrouble()
	}
	return text
}

// Epoch returns the epoch of an audit record's share, before and after the action.
func Epoch(r *tarnv1.AuditRecord) string {
	switch {
	case r.GetShareId() == "":
		return "-"
	case r.GetOldEpoch() == r.GetNewEpoch() || min(r.GetOldEpoch(), r.GetNewEpoch()) == 0: // 0: the object is new, or gone
		return strconv.FormatUint(max(r.GetOldEpoch(), r.GetNewEpoch()), 10)
	}
	return fmt.Sprintf("%d → %d", r.GetOldEpoch(), r.GetNewEpoch())
}

// AdminState returns the state that operators have given a host.
func AdminState(h *tarnv1.Host) string {
	switch state := Enum(h.GetAdminState()); {
	case !h.GetEvacuated():
		return state
	case h.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED:
		return state + ",evacuated"
	}
	return "evacuated"
}

// Placement says whose place a replica takes, and whether its share may fail back to it.
func Placement(r *tarnv1.Replica) string {
	var parts []string
	if id := r.GetSpareFor(); id != "" {
		parts = append(parts, "a spare for replica "+id)
	}
	if id := r.GetMovesFrom(); id != "" {
		parts = append(parts, "takes the place of replica "+id)
	}
	if wait := r.GetPlacementWait(); wait != "" {
		parts = append(parts, wait)
	}
	if r.GetDisplacedInEpoch() > 0 {
		parts = append(parts, "a failback makes it the active replica again")
	}
	return strings.Join(parts, "; ")
}

// Served is like ServedWord, but adds the reason and since when the share has not been served.
func Served(share *tarnv1.Share) string {
	s := share.GetServing()
	text := ServedWord(s)
	if s.GetState() == tarnv1.ServingState_SERVING_STATE_NOT_SERVED {
		text = "no"
		if s.GetSince() != nil {
			text += ", since " + Stamp(s.GetSince())
		}
	}
	if s.GetReason() != "" {
		text += ": " + s.GetReason()
	}
	return text
}

// ServedWord returns a short answer, for lists, to whether clients can reach a share.
func ServedWord(s *tarnv1.Serving) string {
	switch s.GetState() {
	case tarnv1.ServingState_SERVING_STATE_SERVED:
		return map[bool]string{false: "yes", true: "backup"}[s.GetBackup()]
	case tarnv1.ServingState_SERVING_STATE_CHANGING:
		return "changing"
	case tarnv1.ServingState_SERVING_STATE_NOT_SERVED:
		return "no: " + Cause(s)
	}
	return "unknown"
}

// Cause says in a few words why a share is not served.
func Cause(s *tarnv1.Serving) string {
	return cmp.Or(servingCauses[s.GetCause()], Words(Enum(s.GetCause())), "cause unknown")
}

// servingCauses has the causes whose names are no plain words.
var servingCauses = map[tarnv1.ServingCause]string{
	tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT:  "its host is silent",
	tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE:     "its host has no lease",
	tarnv1.ServingCause_SERVING_CAUSE_CONSENT:      "a promotion waits for consent",
	tarnv1.ServingCause_SERVING_CAUSE_RESTORED:     "it waits after a restore",
	tarnv1.ServingCause_SERVING_CAUSE_SOFT_DELETED: "it is deleted softly",
	tarnv1.ServingCause_SERVING_CAUSE_POOL_LOST:    "its pool is lost",
}

// Severity rates a cluster status; it is unspecified if all is well. It also checks the counters,
// because not all that they count is a critical problem of its own.
func Severity(s *tarnv1.ClusterStatus) tarnv1.Severity {
	planned := slices.ContainsFunc(s.GetProblemCounts(), func(c *tarnv1.ProblemCount) bool {
		return c.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_MAINTENANCE && c.GetCount() > 0
	})
	switch {
	case Problems(s, tarnv1.Severity_SEVERITY_CRITICAL) > 0, !planned && (s.GetLeaderId() == "" || s.GetHostsDown() > 0),
		s.GetSharesNotServed()+s.GetSharesError()+s.GetReplicasError() > 0:
		return tarnv1.Severity_SEVERITY_CRITICAL
	case len(s.GetProblems()) > 0:
		return tarnv1.Severity_SEVERITY_WARNING
	}
	return tarnv1.Severity_SEVERITY_UNSPECIFIED
}

// Problems counts the problems of one severity.
func Problems(s *tarnv1.ClusterStatus, severity tarnv1.Severity) (n int32) {
	for _, c := range s.GetProblemCounts() {
		if c.GetSeverity() == severity {
			n += c.GetCount()
		}
	}
	return n
}

// Event describes the present state of an event's record.
func Event(e *tarnv1.Event) string {
	switch r := e.GetRecord().(type) {
	case *tarnv1.Event_Share:
		return Truncated(r.Share.GetName()) + ": " + Enum(r.Share.GetStatus())
	case *tarnv1.Event_Replica:
		return r.Replica.GetAvailabilityZone() + ": " + Enum(r.Replica.GetStatus()) + ", " + Enum(r.Replica.GetReplicaState())
	case *tarnv1.Event_Snapshot:
		return Truncated(r.Snapshot.GetName()) + ": " + Enum(r.Snapshot.GetStatus())
	case *tarnv1.Event_Message:
		return r.Message.GetUserMessage()
	case *tarnv1.Event_Host:
		return r.Host.GetName() + ": " + Enum(r.Host.GetState())
	}
	return "deleted"
}

// NearlyFull reports whether a pool with the given space has less than a tenth of it free, or less than
// its reserve.
func NearlyFull(p *tarnv1.Pool, free, total float64) bool {
	return free < total*float64(max(10, p.GetReservedPercentage()))/100
}

// PromotionStep describes a step of a promotion.
func PromotionStep(kind tarnv1.PromotionStepKind) string {
	switch kind {
	case tarnv1.PromotionStepKind_PROMOTION_STEP_KIND_CATCH_UP:
		return "target catches up before anything stops"
	case tarnv1.PromotionStepKind_PROMOTION_STEP_KIND_STOP_OWNER:
		return "stopping writes on the old active"
	case tarnv1.PromotionStepKind_PROMOTION_STEP_KIND_SEAL:
		return "stopping the target's stream"
	case tarnv1.PromotionStepKind_PROMOTION_STEP_KIND_AWAIT_PROOF:
		return "waiting for proof that the old active has stopped"
	case tarnv1.PromotionStepKind_PROMOTION_STEP_KIND_LAST_SNAPSHOT:
		return "target catches up with the last snapshot"
	}
	return Enum(kind)
}

// LostSource returns the steps that end the backup with this id after the loss of its source.
func LostSource(id string) string {
	return "first get its data with `tarn recover " + id + " --from HOST`. Then unmanage its copies, or delete them with --force, and run `tarn share delete " + id + " --force`"
}

// Some lists names. Of more than five it has the first three and the last.
func Some(names []string) string {
	if n := len(names); n > 5 {
		return fmt.Sprintf("%s, %d others and %s", strings.Join(names[:3], ", "), n-4, names[n-1])
	}
	return strings.Join(names, ", ")
}
