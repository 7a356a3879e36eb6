package reconcile

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

// Actions and details of user messages.
const (
	actionCreate  = "002"
	actionPromote = "004"
	actionUpdate  = "005"
	actionRevert  = "006"
	actionDelete  = "007"

	detailUnknown = "001"
	// detailDriver is Manila's "storage driver" class: the operation failed on the host.
	detailDriver = "010"
)

// resource identifies the subject of a user message.
type resource struct{ kind, id string }

func resourceOf(s *shareFacts, rep *tarnv1.Replica) resource {
	if s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED {
		return shareResource(s)
	}
	return resource{"SHARE_REPLICA", rep.GetId()}
}

func shareResource(s *shareFacts) resource          { return resource{"SHARE", s.GetId()} }
func snapshotResource(snap *snapshotFacts) resource { return resource{"SHARE_SNAPSHOT", snap.GetId()} }

// reportFailure adds a user message about an operation that failed on a host. It does not deduplicate,
// so callers use it only together with a transition, which happens once.
func (r *round) reportFailure(s *shareFacts, about resource, action, text string) {
	r.batch.Messages = append(r.batch.Messages, r.message(s, about, action, detailDriver, text, ""))
}

func (r *round) message(s *shareFacts, about resource, action, detail, text, requestID string) *tarnv1.UserMessage {
	return &tarnv1.UserMessage{
		Id: r.ids(), ProjectId: s.GetProjectId(), ActionId: action, DetailId: detail, MessageLevel: "ERROR",
		CreatedAt: timestamppb.New(r.now), ExpiresAt: r.until(r.policy.MessageTTL), RequestId: requestID,
		ResourceType: about.kind, ResourceId: about.id, UserMessage: text,
	}
}

// Sentence returns an agent's error in words for users. The agent's own message may name datasets
// and hosts, which only operators may see.
func Sentence(e *tarnv1.ReplicaError) string {
	switch e.GetCode() {
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE:
		return "The storage pool is full. Ask the operator for space."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_QUOTA_EXCEEDED:
		return "The data do not fit into the share's size. Extend the share or remove data."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY:
		return "Files of the share are in use on its host, which keeps it from being changed."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING:
		return "The replica's data are missing on its host, or were renamed there. Ask the operator to restore them, or go on with another replica and delete this one."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE:
		return "The storage pool is not available. Ask the operator."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DIVERGED:
		return "The replica holds data that are not in the share's history. They are kept aside; ask the operator."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_NO_COMMON_SNAPSHOT:
		return "The replica has no snapshot in common with the active one. Delete it and create another."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_CORRUPT:
		return "What the replica receives arrives damaged. Its data are whole up to the last snapshot; ask the operator to look at the network and the pools."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_REFUSED:
		return "The replica refuses what its source sends. Its data are whole up to the last snapshot; ask the operator to look at both hosts."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE:
		return "The storage of the host does not answer as it should. Ask the operator."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE:
		return "The replica cannot reach another replica that it needs. It goes on by itself when they are connected again."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STALLED:
		return "The active replica sends nothing more. It goes on by itself when its storage or the network does."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED:
		return "The share could not be exported by its host. Ask the operator."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PERMISSION_DENIED:
		return "The storage host lacks a permission that it needs. Ask the operator."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED:
		return "The storage host does not support what the share needs. Ask the operator."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE:
		return "The key of the encrypted share is not on its storage host, or does not fit. Ask the operator to copy the key file there."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED:
		return "Some data of the replica cannot be read, or differ from those of the active replica. Ask the operator; other replicas may be whole."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK:
		return "The active replica was taken back to an earlier state. This replica still has the later one; ask the operator before the share is written again."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER:
		return "The replica's host cannot give it the ZFS properties or the protection of the active replica, such as its ACLs. Ask the operator."
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_NOT_MANAGEABLE:
		return "The dataset cannot be adopted or given back as it is. The replica's error says what to change."
	}
	return "The storage host could not do it. Ask the operator; the replica's error says more."
}

// fault returns the storage error that keeps a secondary from replicating, on its own host or its
// source's; nil if there is none.
func (s *shareFacts) fault(report *tarnv1.ReplicaReport) *tarnv1.ReplicaError {
	for _, e := range []*tarnv1.ReplicaError{report.GetError(), s.report(s.owner()).GetError()} {
		if storageFault(e) {
			return e
		}
	}
	return nil
}

// storageFault reports whether an error needs a person to fix it, although the agent retries.
// Transient errors of the network or the source are not reported to users.
func storageFault(e *tarnv1.ReplicaError) bool {
	switch e.GetCode() {
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_QUOTA_EXCEEDED,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, // with retrying: the dataset was renamed
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_CORRUPT,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_REFUSED,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED:
		return true
	}
	return false
}

const keptUnsent = "A replica was deleted that had not followed the active one since it was active or adopted. " +
	"Its data are kept, since it may have writes that no other replica has: an operator can list them with `tarn host orphans list`."

func deleteFailed(e *tarnv1.ReplicaError) string {
	if e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY {
		return "The replica could not be deleted: something on its host still uses it. The replica's error says what."
	}
	return "The replica could not be deleted on its host. Ask the operator, or delete it with force."
}
