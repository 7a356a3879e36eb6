package raftfsm

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// Method is the name of a method of tarn.v1. If a field of the request changes the method's reach, the field's name
// follows after a space. Manila's routes call these methods.
type Method string

// reach says how a method treats one kind of share.
type reach struct {
	// members means that the method acts on all members of a group, too.
	members bool
	// refusal is set if the method refuses, and names the way that works. GROUP stands for the group's id.
	refusal string
}

// kinds has the reach of a method for each kind of share. A backup is also a single share, a group or a member, and
// that column applies unless its own refuses.
type kinds struct{ single, group, member, writable, backup reach }

var (
	it  = reach{}
	all = reach{members: true}

	noHistory    = notWritable("history", "`tarn snapshot create` keeps a state")
	noManage     = notWritable("manage", "`tarn share create` makes a share to copy the files into")
	noUnmanage   = notWritable("unmanage", "copy its files out before `tarn share delete`")
	noComparison = notWritable("a comparison", "its replicas heal each other, and `tarn replica list` shows what waits for that")
	noRevert     = notWritable("revert", "`tarn share create --snapshot` makes a new share from a snapshot")

	byZFS        = reach{refusal: "belongs to a group, whose datasets and quotas are managed with zfs; `tarn share unmanage GROUP` ends the group"}
	noCommonPast = reach{refusal: "is a group, whose members have no common past; run `tarn snapshot create MEMBER` for one member"}
	promoteGroup = whole("promote GROUP --to HOST")

	// In the refusals of a backup, SHARE stands for its id, and HOST for a host with a copy. MEMBER stands for the id,
	// too, except for a group.
	neverMoves   = reach{refusal: "is a backup, which never moves; `tarn recover SHARE --from HOST` brings its data to any pool but the copy's"}
	asItIs       = reach{refusal: "is a backup, whose datasets are managed with zfs; `tarn share unmanage SHARE` ends it"}
	notServed    = reach{refusal: "is a backup, which has no clients; `tarn share create NAME --from MEMBER --at TIME` makes a share of one of its file systems"}
	neverChanged = reach{refusal: "is a backup, whose source tarn never changes; `tarn recover SHARE --from HOST --at TIME` brings an earlier state back beside it"}
)

func whole(command string) reach {
	return reach{refusal: "is a member of a group; that is done for all members at once: tarn " + command}
}

func notWritable(feature, way string) reach {
	return reach{refusal: feature + " is not available for writable shares; it needs replication_type readable or dr; " + way}
}

// methods has a row for each method that takes a share, a replica, or a record of one. The columns are a single share,
// a group, a member of a group, a writable share, and a backup. docs/start/concepts.md shows it to users.
var methods = map[Method]kinds{
	"CreateShare":               {it, all, it, it, notServed}, // from a snapshot
	"CreateShare from_share_id": {it, all, it, noHistory, it},
	"PreviewShareEncryption":    {it, it, it, it, it},
	"ManageShare":               {it, all, it, noManage, it},
	"GetShare":                  {it, all, it, it, it},
	"ListShares":                {it, all, it, it, it},
	"UpdateShare":               {it, all, it, it, it}, // the members get its name
	"SetShareSpecs":             {it, all, whole("share set GROUP"), it, it},
	"SetShareSpecs member_keys": {it, all, it, it, it}, // only extraspec.MemberKeys change
	"SetShareMetadata":          {it, it, it, it, it},
	"UnsetShareMetadata":        {it, it, it, it, it},
	"ExtendShare":               {it, byZFS, byZFS, it, asItIs},
	"ShrinkShare":               {it, byZFS, byZFS, it, asItIs},
	"SoftDeleteShare":           {it, byZFS, byZFS, it, asItIs},
	"RestoreShare":              {it, it, it, it, it},
	"DeleteShare":               {it, byZFS, byZFS, it, it},
	"DeleteShare force":         {it, all, it, it, it}, // and any deletion of a group that is a clone, or keeps its datasets
	"UnmanageShare":             {it, all, reach{refusal: "is a member of a group; `zfs set tarn:exclude=on DATASET` takes it out"}, noUnmanage, it},
	"RevertShare":               {it, all, it, noRevert, neverChanged},
	"ResetShareStatus":          {it, all, it, it, it},
	"AcknowledgeLoss":           {it, all, it, it, it},
	"GetShareHistory":           {it, all, it, noHistory, it},
	"GetShareRetention":         {it, all, it, noHistory, it},
	"GetLagHistory":             {it, it, it, it, it},
	"ListEvents":                {it, it, it, it, it},
	"WatchEvents":               {it, it, it, it, it},
	"ListShareExportLocations":  {it, it, it, it, it},

	"CreateReplica":              {it, all, whole("replica create GROUP"), it, it},
	"CheckReplica":               {it, all, whole("replica create GROUP"), it, it},
	"CreateReplica from_dataset": {it, all, whole("replica create GROUP"), noManage, it},
	"PreviewReplicaEncryption":   {it, it, it, it, it},
	"ManageReplicaPreview":       {it, it, whole("replica create GROUP"), noManage, it},
	"GetReplica":                 {it, all, it, it, it},
	"ListReplicas":               {it, all, it, it, it},
	"ListReplicaExportLocations": {it, it, it, it, it},
	"SetReplicaMetadata":         {it, it, it, it, it},
	"UnsetReplicaMetadata":       {it, it, it, it, it},
	"SetReplicaKeep":             {it, all, it, noHistory, it},
	"SetReplicaOffsite":          {it, all, it, it, it},
	"RecoverReplica":             {it, all, it, it, neverMoves},
	"CheckRecovery":              {it, all, it, it, it},
	"RecoverShares":              {it, all, it, it, it},
	"MendReplica":                {it, all, it, it, it},
	"VerifyReplica":              {it, all, it, noComparison, it},
	"GetVerification":            {it, all, it, noComparison, it},
	"ResyncReplica":              {it, all, it, it, it},
	"ResetReplicaStatus":         {it, it, it, it, it},
	"ResetReplicaState":          {it, it, it, it, it},
	"DeleteReplica":              {it, all, it, it, it},
	"UnmanageReplica":            {it, all, it, noUnmanage, it},
	"PromoteReplica":             {it, all, promoteGroup, it, neverMoves},
	"PromoteReplica last_resort": {it, it, it, it, neverMoves}, // the leader forces one member's part of a promotion
	"CheckPromotion":             {it, all, promoteGroup, it, neverMoves},
	"PreviewPromotion":           {it, all, promoteGroup, it, neverMoves},
	"CancelPromotion":            {it, all, whole("replica cancel-promotion GROUP"), it, it},
	"GetPromotion":               {it, all, it, it, it},
	"ListPromotions":             {it, all, it, it, it},
	"ListDivergentCopies":        {it, all, it, it, it},
	"ListUnknownReplicas":        {it, it, it, it, it},
	"AdoptUnknownReplica":        {it, all, whole("replica create GROUP"), it, it},
	"DismissUnknownReplica":      {it, it, it, it, it},
	"PurgeUnknownReplica":        {it, it, it, it, it},

	"CreateSnapshot":        {it, all, it, it, it},
	"CreateSnapshot at":     {it, noCommonPast, it, noHistory, it},
	"ManageSnapshot":        {it, noCommonPast, it, noManage, it},
	"GetSnapshot":           {it, all, it, it, it},
	"ListSnapshots":         {it, all, it, it, it},
	"UpdateSnapshot":        {it, it, it, it, it},
	"ResetSnapshotStatus":   {it, it, it, it, it},
	"DeleteSnapshot":        {it, all, it, it, it},
	"UnmanageSnapshot":      {it, all, it, noUnmanage, it},
	"GetSnapshotInstance":   {it, it, it, it, it},
	"ListSnapshotInstances": {it, it, it, it, it},

	"AllowAccess":      {it, all, it, it, notServed},
	"UpdateAccessRule": {it, all, it, it, it},
	"DenyAccess":       {it, all, it, it, it},
	"GetAccessRule":    {it, it, it, it, it},
	"ListAccessRules":  {it, it, it, it, it},
	"CreateLock":       {it, it, it, it, it},
	"GetLock":          {it, it, it, it, it},
	"ListLocks":        {it, it, it, it, it},
	"UpdateLock":       {it, it, it, it, it},
	"DeleteLock":       {it, it, it, it, it},
}

// reachOf looks a method up for a share. A member that has outlived its group stands for that.
func (s *state) reachOf(method Method, share *tarnv1.Share) reach {
	row := methods[method]
	switch _, hasGroup := s.Share(share.GetGroupId()); {
	case Mirrored(share):
		return row.writable
	case share.GetGroupId() == "":
		return row.single
	case IsMember(share) && hasGroup:
		return row.member
	}
	return row.group
}

// CheckMethod returns the refusal of a method that this kind of share cannot take, or nil. field is the request's.
func (s *state) CheckMethod(method Method, field string, share *tarnv1.Share) *Error {
	if text := methods[method].backup.refusal; text != "" && IsBackup(share) {
		words := []string{"SHARE", share.GetId(), "HOST", s.CopyHost(share)}
		if share.GetTree() == nil {
			words = append(words, "MEMBER", share.GetId())
		}
		return refuseFor(cause.Unsupported, field, "share %q %s", share.GetName(), strings.NewReplacer(words...).Replace(text))
	}
	switch text := s.reachOf(method, share).refusal; {
	case text == "":
		return nil
	case Mirrored(share):
		return refuseFor(cause.Unsupported, field, "%s", text)
	default:
		return refuseFor(cause.Unsupported, field, "share %q %s", share.GetName(), strings.ReplaceAll(text, "GROUP", share.GetGroupId()))
	}
}

// methodOf returns the row of a command on a backup, or on a share of a group.
func (s *state) methodOf(share *tarnv1.Share, args proto.Message) Method {
	switch c := args.(type) {
	case *raftv1.PromoteReplica:
		if c.GetLastResort() {
			return "PromoteReplica last_resort"
		}
	case *raftv1.SetShareSpecs:
		if s.changesOnlyOwnKeys(share, c) {
			return "SetShareSpecs member_keys"
		}
	case *raftv1.DeleteShare:
		endsTree := share.GetTree() != nil && (Cloned(share) || s.KeepsDataset(share))
		if c.GetForce() || endsTree {
			return "DeleteShare force"
		}
	case *raftv1.BeginPromotion, *raftv1.Activate: // the leader's steps of a promotion
		return "CancelPromotion"
	case *raftv1.ResizeShare:
		return "ExtendShare"
	case *raftv1.UpdateAccess:
		return "UpdateAccessRule"
	}
	return Method(args.ProtoReflect().Descriptor().Name())
}
