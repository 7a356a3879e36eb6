package api_test

import (
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestSharesGetSpecsOfTheirOwn(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, blue := s.Operator(), s.Member("blue")
	s.AddHost("one", "az1")
	kind := s.AddShareType(op, "gold")
	share := s.AddShare(blue, kind, "docs")
	set := func(specs map[string]string) *tarnv1.SetShareSpecsRequest {
		return &tarnv1.SetShareSpecsRequest{Id: share.GetId(), ExtraSpecs: specs}
	}
	// Members: what concerns the share's clients, and nothing that costs others.
	got, err := blue.Shares.SetShareSpecs(t.Context(), set(map[string]string{"tarn:squash": "all"}))
	if err != nil || !slices.Equal(got.GetShare().GetOwnSpecKeys(), []string{"tarn:squash"}) {
		t.Fatalf("%v, %v", got, err)
	}
	for key, req := range map[string]*tarnv1.SetShareSpecsRequest{
		"tarn:rpo":         set(map[string]string{"tarn:rpo": "1s"}),
		"tarn:rate_limit":  {Id: share.GetId(), UnsetKeys: []string{"tarn:rate_limit"}},
		"replication_type": {Id: share.GetId(), ResetKeys: []string{"replication_type"}},
		"follow_type":      {Id: share.GetId(), FollowType: true},
	} {
		_, err := blue.Shares.SetShareSpecs(t.Context(), req)
		if wantCode(t, err, connect.CodePermissionDenied); !strings.Contains(err.Error(), key) {
			t.Errorf("%s: %v", key, err)
		}
	}
	wantCode(t, second(blue.Shares.CreateShare(t.Context(), &tarnv1.CreateShareRequest{
		SizeGib: 1, ShareType: "gold", ExtraSpecs: map[string]string{"tarn:rpo": "1s"},
	})), connect.CodePermissionDenied)

	// The type changes; the share follows in what is not its own, and only when told to.
	if _, err := op.ShareTypes.SetExtraSpecs(t.Context(), &tarnv1.SetExtraSpecsRequest{
		Id: "gold", ExtraSpecs: map[string]string{"tarn:rpo": "5s", "tarn:squash": "none", "tarn:encryption": "on", "availability_zones": "az9"},
	}); err != nil {
		t.Fatal(err)
	}
	preview, err := op.ShareTypes.ApplyShareTypePreview(t.Context(), &tarnv1.ApplyShareTypePreviewRequest{Id: "gold"})
	if err != nil || preview.GetShares() != 1 || len(preview.GetChanges()) != 1 {
		t.Fatalf("%v, %v", preview, err)
	}
	c := preview.GetChanges()[0]
	if len(c.GetChanges()) != 3 || c.GetChanges()[2].GetKey() != "tarn:rpo" || c.GetChanges()[2].GetTo() != "5s" ||
		!slices.Equal(c.GetKeptKeys(), []string{"tarn:squash"}) || len(c.GetObstacles()) != 0 || len(c.GetUnmet()) != 2 {
		t.Errorf("preview: %v", c)
	}
	got, err = op.Shares.SetShareSpecs(t.Context(), &tarnv1.SetShareSpecsRequest{Id: share.GetId(), FollowType: true, Revision: c.GetRevision()})
	if err != nil || got.GetShare().GetRpo().GetSeconds() != 5 || got.GetShare().GetExtraSpecs()["tarn:squash"] != "all" {
		t.Errorf("%v, %v", got, err)
	}
	got, err = op.Shares.SetShareSpecs(t.Context(), &tarnv1.SetShareSpecsRequest{Id: share.GetId(), FollowType: true, ResetAll: true})
	if err != nil || got.GetShare().GetExtraSpecs()["tarn:squash"] != "none" || len(got.GetShare().GetOwnSpecKeys()) != 0 {
		t.Errorf("%v, %v", got, err)
	}
	wantCode(t, second(op.Shares.SetShareSpecs(t.Context(), set(map[string]string{"tarn:encryption": "on"}))), connect.CodeFailedPrecondition)
	wantCode(t, second(op.Shares.SetShareSpecs(t.Context(), set(map[string]string{"replication_type": "dr"}))), connect.CodeFailedPrecondition)
	wantCode(t, second(op.Shares.SetShareSpecs(t.Context(), set(map[string]string{"tarn:rpo": "soon"}))), connect.CodeInvalidArgument)
	old := set(map[string]string{"tarn:rpo": "9s"})
	old.Revision = 1
	wantCode(t, second(op.Shares.SetShareSpecs(t.Context(), old)), connect.CodeAborted)
}
