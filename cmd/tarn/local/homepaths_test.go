package local

import (
	"cmp"
	"maps"
	"strings"
	"testing"
	"time"

	"tarn/agent/offsite"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// copyAt returns the copy of a share in a group, which has dir at home. Its dataset is box/SHARE.
func copyAt(group, share, dir string) offsite.Copy {
	return offsite.Copy{Name: "box/" + share, ShareID: share, ShareName: share, Label: &tarnv1.CopyLabel{GroupId: group, Path: dir}}
}

func former(c offsite.Copy) offsite.Copy {
	c.Left = time.Unix(100, 0)
	return c
}

func TestPathOfSeveralSharesIsRefused(t *testing.T) {
	createdAgain := copyAt("", "again", "/again")
	createdAgain.ShareID = "another"
	h := homesOf([]offsite.Copy{
		copyAt("a", "a", "/both"), copyAt("b", "b", "/both"),
		former(copyAt("a", "a", "/one-left")), copyAt("b", "b", "/one-left"),
		former(copyAt("a", "a", "/both-left")), former(copyAt("b", "b", "/both-left")),
		copyAt("a", "a/mail", "/both/mail"),
		copyAt("", "two-disks", "/disks"), copyAt("", "two-disks", "/disks"),
		copyAt("c", "c", "/c"), copyAt("c", "c/top", "/c"),
		former(copyAt("", "again", "/again")), createdAgain,
	})
	for _, dir := range []string{"/both", "/one-left", "/both-left"} {
		if err := h.CheckUnique([]string{"/c", dir}); err == nil || !strings.Contains(err.Error(), dir+": a, b") {
			t.Errorf("%s gets %v, want a refusal that names both shares", dir, err)
		}
	}
	if err := h.CheckUnique([]string{"/both/mail", "/disks", "/c", "/again", "/other"}); err != nil {
		t.Errorf("the path of one share is refused: %v", err)
	}
}

func TestFormerMemberKeepsItsPathUntilAnotherTakesIt(t *testing.T) {
	got := homesOf([]offsite.Copy{former(copyAt("t", "x", "/t/x")), former(copyAt("t", "y", "/t/y")), copyAt("t", "renamed", "/t/y")}).ByDataset()
	if want := map[string]string{"box/x": "/t/x", "box/renamed": "/t/y"}; !maps.Equal(got, want) {
		t.Errorf("the paths are %v, want %v", got, want)
	}
}

func TestFailedListingRefusesOnlyThePathsOfCopies(t *testing.T) {
	if err := CheckKnown(zfs.ErrHung, []string{"/srv"}); err == nil || !strings.Contains(err.Error(), "which share has the path /srv") {
		t.Errorf("the path of a copy gets %v", err)
	}
	if err := cmp.Or(CheckKnown(zfs.ErrHung, nil), CheckKnown(nil, []string{"/srv"})); err != nil {
		t.Error(err)
	}
}
