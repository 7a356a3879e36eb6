package asof

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Stay is the time during which a dataset had one name in its tree. It ends with the dataset's next stay.
type Stay struct {
	// Name is "/" for the root of the tree.
	ID, Name string
	// Until is set if the dataset has left the tree.
	From, Until time.Time
}

// Journal records which name each dataset of one tree has had, and when.
type Journal []Stay

// ID returns the end of a share's id, which tells the members of a tree apart.
func ID(shareID string) string { return shareID[max(0, len(shareID)-12):] }

// JournalOf converts the stays of a message.
func JournalOf(stays []*tarnv1.MemberStay) (j Journal) {
	for _, s := range stays {
		j = append(j, newStay(s.GetMember(), s.GetName(), s.GetFromSeconds(), s.GetUntilSeconds()))
	}
	return j
}

func newStay(id, name string, from, until int64) Stay {
	s := Stay{ID: ID(id), Name: path.Join("/", name), From: time.Unix(from, 0)}
	if until != 0 {
		s.Until = time.Unix(until, 0)
	}
	return s
}

// Message is the inverse of JournalOf.
func (j Journal) Message() (stays []*tarnv1.MemberStay) {
	for _, s := range j {
		stays = append(stays, &tarnv1.MemberStay{Member: s.ID, Name: s.Name[1:], FromSeconds: s.From.Unix(), UntilSeconds: max(0, s.Until.Unix())})
	}
	return stays
}

func (j Journal) sorted() Journal {
	return slices.SortedStableFunc(slices.Values(j), func(a, b Stay) int { return cmp.Or(a.From.Compare(b.From), a.Until.Compare(b.Until)) })
}

func (j Journal) last() Stay {
	if len(j) == 0 {
		return Stay{}
	}
	return j[len(j)-1]
}

// Last returns the last stay of a dataset, or the zero value.
func (j Journal) Last(id string) Stay {
	var own Journal
	for _, s := range j {
		if s.ID == id {
			own = append(own, s)
		}
	}
	return own.sorted().last()
}

// more is the ID of a stay that stands for further members without a copy, anywhere in the tree.
const more = "more"

// Abridged returns the stays of members without a copy, or, if they fill half a property, a few and one for the rest.
func (j Journal) Abridged() Journal {
	size := 0
	for i, s := range j {
		if size += len(Journal{s}.Text("")); size > maxText/2 {
			return append(j[:i:i], Stay{ID: more, Name: "/..." + more, From: j[i:].sorted()[0].From})
		}
	}
	return j
}

// After returns the stays j of one member, behind the earlier ones among old if those lead up to them. A cluster that was
// restored or founded anew does not know those.
func (j Journal) After(old Journal) (all Journal) {
	for _, s := range old {
		if s.ID = j[0].ID; s.From.Before(j[0].From) {
			all = append(all, s)
		}
	}
	if all.last().Name != j[0].Name {
		return j
	}
	return append(all, j...)
}

// maxText is a length that every version of ZFS accepts for a property.
const maxText = 1000

// Text returns the journal of a group as the value of a ZFS property. It leaves out the first stays if they do not fit.
func (j Journal) Text(groupID string) (text string) {
	for _, s := range slices.Backward(j.Message()) {
		entry := fmt.Sprintf("|%s,%d,%d,%s", s.GetMember(), s.GetFromSeconds(), s.GetUntilSeconds(), s.GetName())
		if len(text)+len(entry) > maxText {
			break
		}
		text = entry + text
	}
	return ID(groupID) + text
}

// Parse reads the result of Text, and returns the ID of the group. It skips damaged entries.
func Parse(text string) (group string, j Journal) {
	entries := strings.Split(strings.ToValidUTF8(text, ""), "|")
	for _, entry := range entries[1:] {
		f := append(strings.Split(entry, ","), "", "", "")
		from, badFrom := strconv.ParseUint(f[1], 10, 36)
		until, badUntil := strconv.ParseUint(f[2], 10, 36)
		if badFrom == nil && badUntil == nil && f[0] != "" && f[0] == ID(f[0]) {
			j = append(j, newStay(f[0], f[3], int64(from), int64(until)))
		}
	}
	return entries[0], j
}
