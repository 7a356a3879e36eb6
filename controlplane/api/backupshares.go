package api

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/internal/cause"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkBackup returns a backup's refusal of a method, which comes before all checks that ask its hosts.
func checkBackup(v *raftfsm.View, method raftfsm.Method, share *tarnv1.Share) error {
	if refusal := v.CheckMethod(method, "id", share); refusal != nil && raftfsm.IsBackup(share) {
		return refusal
	}
	return nil
}

// secretsIn returns why a source must not get an off-site copy, or "". A host that gives no answer checks that
// again before it sends.
func (c *core) secretsIn(ctx context.Context, v *raftfsm.View, hostID, dataset string, tree *tarnv1.Tree) string {
	question := &tarnv1.ManageQuestion{Dataset: dataset, Tree: withoutContainers(tree), Offsite: true}
	answer, _ := c.inquire(ctx, v, hostID, &tarnv1.Inquiry{Question: &tarnv1.Inquiry_Manage{Manage: question}}, durationpb.New(finderPatience))
	return answer.GetManage().GetObstacle()
}

// checkOffsiteBackup refuses an off-site copy of a backup that would show that host tarn's own keys.
func (c *core) checkOffsiteBackup(ctx context.Context, v *raftfsm.View, req *tarnv1.CreateReplicaRequest) error {
	share, _ := v.Share(req.GetShareId())
	source, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
	if target, _ := hostByRef(v, hostpool.Host(req.GetOnlyHost())); !target.GetOffsite() || !raftfsm.IsBackup(share) {
		return nil
	}
	if why := c.secretsIn(ctx, v, source.GetHostId(), source.GetDataset(), share.GetTree()); why != "" {
		return gate.Refused(cause.Unsupported, "share_id", "%s: %s", hostpool.Host(source.GetHost()), why)
	}
	return nil
}

// backupClone returns the request for a share of a backup's past. h has the copies beside which that could be made.
func backupClone(who gate.Caller, req *tarnv1.CreateShareRequest, h *history) (*tarnv1.CreateShareRequest, error) {
	switch i := slices.IndexFunc(h.replicas, func(r replicaStates) bool { return r.answer.GetVolume() }); {
	case !who.IsOperator():
		return nil, gate.Refused(cause.Forbidden, "from_share_id", "the share is a backup, which may have the secrets of a machine; ask an operator")
	case h.share.GetTree() != nil:
		return nil, gate.Refused(cause.Unsupported, "from_share_id", "a backup is cloned one file system at a time: `tarn group show %s` lists them, and `tarn recover` brings the whole tree", h.share.GetId())
	case i >= 0:
		return nil, gate.Refused(cause.Unsupported, "from_share_id", "it is a volume; as root on %s, `tarn file device %s --at %s` gives its state a device",
			hostpool.Host(h.replicas[i].GetHost()), display.ShellWord(h.replicas[i].GetDataset()), stamp(h.at))
	case len(h.replicas) == 0:
		return nil, gate.Refused(cause.NoPlace, "availability_zone", "the backup has no copy there, and its source gets no clone; `tarn replica list --share %s` shows the copies", h.share.GetId())
	}
	own := proto.CloneOf(req) // it is no backup, whatever its type, and has the key of the copy if that is encrypted
	own.ExtraSpecs = map[string]string{}
	maps.Copy(own.ExtraSpecs, req.GetExtraSpecs())
	maps.Copy(own.ExtraSpecs, map[string]string{extraspec.BackupKey: "off", extraspec.EncryptionKey: "off", extraspec.ReplicasKey: "1"})
	return own, nil
}
