package api_test

import (
	"strings"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestForeignExportsAndBindMountsAreTold(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	share, target := s.AddPromotableShare(s.Operator())
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	report := func(r *tarnv1.Replica, ways *tarnv1.Ways) {
		s.Soft.Report(&tarnv1.ReportRequest{
			HostId: r.GetHostId(), SessionId: "next", Sequence: 1, Ways: []*tarnv1.ReplicaWays{{ReplicaId: r.GetId(), Ways: ways}},
		}, time.Now().Add(aLongTest))
	}
	report(owner, &tarnv1.Ways{
		Exports: []*tarnv1.ForeignExport{{Origin: tarnv1.ExportOrigin_EXPORT_ORIGIN_TABLE, Path: "/a b", Grant: &tarnv1.ClientGrant{Client: "2001:db8::/32"}}},
		Binds:   []*tarnv1.BindMount{{Path: "/both"}, {Path: "/here", Error: "a link is in the way"}},
	})
	report(target, &tarnv1.Ways{Binds: []*tarnv1.BindMount{{Path: "/both"}}, EarlyMounts: []*tarnv1.EarlyMount{{Line: 7, StopsBoot: true}}})
	texts := map[tarnv1.ProblemKind]string{}
	for _, p := range s.problems() {
		texts[p.GetKind()] += p.GetText()
	}
	if !strings.Contains(texts[tarnv1.ProblemKind_PROBLEM_KIND_FOREIGN_EXPORT], "`exportfs -u '[2001:db8::]/32:/a b'`") ||
		!strings.Contains(texts[tarnv1.ProblemKind_PROBLEM_KIND_BIND_MOUNT_LOST], "/here") ||
		!strings.Contains(texts[tarnv1.ProblemKind_PROBLEM_KIND_BIND_MOUNT_LOST], "line 7 of /etc/fstab") {
		t.Errorf("the problems are %v", texts)
	}
	preview, err := s.Operator().Replicas.PreviewPromotion(t.Context(), &tarnv1.GetRequest{Id: target.GetId()})
	if missing := preview.GetMissingBinds(); err != nil || len(missing) != 1 || missing[0].GetPath() != "/here" {
		t.Errorf("missing are %v: %v", missing, err)
	}
	if preview, err = s.Member("default").Replicas.PreviewPromotion(t.Context(), &tarnv1.GetRequest{Id: target.GetId()}); len(preview.GetMissingBinds()) > 0 {
		t.Errorf("a member sees the paths of a host: %v, %v", preview, err)
	}
}
