package cli

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestObstaclesAreToldOnce(t *testing.T) {
	var o obstacles
	all := []*tarnv1.Problem{
		{Kind: tarnv1.ProblemKind_PROBLEM_KIND_NO_COPY, Text: "no copy yet"},
		{Kind: tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN, Text: "down"},
		{ErrorCode: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE, Text: "full", Since: timestamppb.Now()},
	}
	if got := append(o.among(all), o.among(all)...); !slices.Equal(got, []string{"meanwhile: full", "meanwhile: down"}) {
		t.Error(got)
	}
}
