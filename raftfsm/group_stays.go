package raftfsm

import (
	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// A restore has to know which datasets a tree had at an earlier time, and under which names.

// maxStays limits Share.stays.
const maxStays = 25

// Stays returns the stays of a member, or those of a group's former members and of its own share. They are the caller's.
func Stays(s *tarnv1.Share) (all []*tarnv1.MemberStay) {
	for _, stay := range s.GetStays() {
		all = append(all, proto.CloneOf(stay))
	}
	if len(all) == 0 || !IsMember(s) {
		all = append(all, &tarnv1.MemberStay{Member: s.GetId(), Name: s.GetMemberName(), FromSeconds: s.GetCreatedAt().GetSeconds()})
	}
	return all
}

func newestStays(all []*tarnv1.MemberStay) []*tarnv1.MemberStay {
	return all[max(0, len(all)-maxStays):]
}

// renameMember gives a name to next, the changed record of a member.
func (tx *txn) renameMember(next, group *tarnv1.Share, name string) {
	if tx.s.minVersion >= Version11 && name != next.GetMemberName() {
		next.Stays = newestStays(append(Stays(next), &tarnv1.MemberStay{Member: next.GetId(), Name: name, FromSeconds: tx.now.GetSeconds()}))
	}
	next.MemberName, next.Name = name, memberShareName(group, name)
}

// noteDeparture adds the stays of a member that leaves to its group, and returns that. m may be nil.
func (tx *txn) noteDeparture(group, m *tarnv1.Share) *tarnv1.Share {
	if tx.s.minVersion < Version11 || m == nil {
		return group
	}
	next := changeShare(group)
	next.Stays = newestStays(append(next.Stays, Stays(m)...))
	next.Stays[len(next.Stays)-1].UntilSeconds = tx.now.GetSeconds()
	tx.notePolicy(next, m)
	return tx.saveShare(group, next)
}
