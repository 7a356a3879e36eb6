package cli

import (
	"slices"
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestAccessFlags(t *testing.T) {
	flags := accessFlags{
		Allow: []string{"10.0.0.1,10.0.0.2", "tank/a b/=10.0.0.3,::/0", "tank/c=none"}, AllowRo: []string{"tank/a b=10.0.0.0/8"},
		Squash: []string{"root", "ALL"}, Anonuid: []string{"tank/c=0"},
	}
	entries, err := flags.entries()
	want := []string{
		"--allow 10.0.0.1,10.0.0.2 --squash all", "--allow 'tank/a b=10.0.0.3,::/0' --allow-ro 'tank/a b=10.0.0.0/8'",
		"--allow 'tank/c=none' --anonuid 'tank/c=0'",
	}
	if got := flagsOf(entries); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, want %q: %v", got, want, err)
	}
	for refusal, bad := range map[string]accessFlags{
		"neither an address": {AllowRo: []string{"pc"}}, "no dataset": {Allow: []string{"=10.0.0.1"}}, "none, root or all": {Squash: []string{"some"}},
		"number of a user": {Anongid: []string{"tank/a=users"}}, "--allow  is neither": {Allow: []string{"tank/a="}},
	} {
		if _, err := bad.entries(); err == nil || !strings.Contains(err.Error(), refusal) {
			t.Errorf("%+v: got %v, want %q", bad, err, refusal)
		}
	}
}

// The output for programs has the request, and they read its field allow.
func TestPlainAllowFillsTheFieldAllow(t *testing.T) {
	for _, allow := range [][]string{nil, {""}, {"10.0.0.1,", "10.0.0.2"}} {
		entries, err := accessFlags{Allow: allow}.entries()
		req := &tarnv1.ReplicateDatasetRequest{}
		if setAccess(req, entries); err != nil || len(req.GetAccess()) > 0 || (len(req.GetAllow()) == 2) != (len(allow) == 2) {
			t.Errorf("--allow %q gives %v, %v", allow, req, err)
		}
	}
}
