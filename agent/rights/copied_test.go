package rights

import (
	"os"
	"testing"

	"tarn/agent/lease"
	tarnv1 "tarn/proto/tarn/v1"
)

// followed returns the assignment of an owner that has a copy on another host.
func followed(id string) *tarnv1.Assignment {
	as := ownerOf(id)
	as.Peers = []*tarnv1.Peer{{HostId: "other"}}
	return as
}

func TestAgentNeedsToKnowWhatWasCopied(t *testing.T) {
	h := newDiskHost(t)
	h.l.saved.copied.note(followed("r"))
	if h.start("second boot"); !h.l.saved.copied.covers(lastingRight("r", "r")) {
		t.Error("the next agent does not know of the copy")
	}
	h = newDiskHost(t)
	h.must(os.WriteFile(h.path(copiedDir, ""), nil, 0o600))
	if _, err := h.open("second boot"); err == nil {
		t.Error("an agent starts although the record is unreadable")
	}
}

func TestRecordOfACopyIsWrittenUntilThatSucceeds(t *testing.T) {
	h := newDiskHost(t)
	copied := &h.l.saved.copied
	h.obstruct(copiedDir, "r")
	copied.note(followed("r"))
	h.must(os.RemoveAll(h.path(copiedDir, "r")))
	if copied.note(ownerOf("r")); !h.hasFile(copiedDir, "r") {
		t.Error("a copy that has left meanwhile is not recorded")
	}
	h.obstruct(copiedDir, "r")
	if copied.note(followed("r")); !copied.saved["r"] {
		t.Error("it is written again")
	}
}

func TestRecordOfACopyEndsOnlyWithItsReplica(t *testing.T) {
	for name, c := range map[string]struct {
		all      []*tarnv1.Assignment
		revision uint64
		stays    bool
	}{
		"it has left":                   {revision: 1},
		"it is assigned again":          {all: []*tarnv1.Assignment{ownerOf("r")}, revision: 1, stays: true},
		"no leader has sent a list yet": {stays: true},
	} {
		h := newDiskHost(t)
		h.l.saved.copied.note(followed("r"))
		h.all, h.revision = c.all, c.revision
		if h.l.Forget("r"); h.hasFile(copiedDir, "r") != c.stays {
			t.Errorf("%s: the record stays: %t", name, !c.stays)
		}
	}
}

func TestWhichSavedRightEndsBeforeAStream(t *testing.T) {
	ofThisBoot := lastingRight("r", "r")
	ofThisBoot.Terms.AfterBoot = false
	for name, c := range map[string]struct {
		sent  *tarnv1.Assignment
		right lease.Right
		stays bool
	}{
		"the share's own":               {followed("r"), lastingRight("r", "r"), false},
		"that of a member":              {followed("root"), lastingRight("r", "root"), false},
		"that of a member that is sent": {followed("r"), lastingRight("r", "root"), false},
		"that of another share":         {followed("another"), lastingRight("r", "r"), true},
		"one that ends with the boot":   {followed("r"), ofThisBoot, true},
		"no other host gets the stream": {ownerOf("r"), lastingRight("r", "r"), true},
	} {
		h := newDiskHost(t)
		h.hold(c.right)
		if h.must(h.l.saved.beforeStream(c.sent)); h.hasFile(rightsDir, "r") != c.stays {
			t.Errorf("%s: the file stays: %t", name, !c.stays)
		}
	}
}

func TestNoStreamWhileALastingRightIsStuck(t *testing.T) {
	h := newDiskHost(t)
	h.hold(lastingRight("r", "r"))
	h.obstruct(rightsDir, "r")
	for i := range 2 {
		if h.l.saved.beforeStream(followed("r")) == nil {
			t.Errorf("attempt %d is allowed", i)
		}
	}
}

func TestLaterStreamsDoNotWaitForASave(t *testing.T) {
	h := newDiskHost(t)
	h.must(h.l.saved.beforeStream(followed("r")))
	h.l.saved.mu.Lock()
	defer h.l.saved.mu.Unlock()
	if err := h.l.saved.beforeStream(followed("r")); err != nil {
		t.Error(err)
	}
}
