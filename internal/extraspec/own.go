package extraspec

import (
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// maxOwnText is below the longest value of a ZFS property. It has room for some 400 rules.
const maxOwnText = 8000

// SameOwn reports whether two settings differ only in their revisions. nil equals empty settings.
func SameOwn(a, b *tarnv1.OwnSettings) bool {
	return maps.Equal(a.GetSpecs(), b.GetSpecs()) && maps.Equal(a.GetKeeps(), b.GetKeeps()) && a.GetRulesOmitted() == b.GetRulesOmitted() &&
		sameRules(a, b)
}

func sameRules(a, b *tarnv1.OwnSettings) bool {
	return slices.Equal(a.GetWriters(), b.GetWriters()) && slices.Equal(a.GetReaders(), b.GetReaders()) && proto.Equal(a.GetRuleIds(), b.GetRuleIds())
}

// OwnText returns the text in which a dataset records settings.
func OwnText(own *tarnv1.OwnSettings) string {
	text, _ := protojson.Marshal(own) // all its strings are UTF-8
	return string(text)
}

// ParseOwn reads the result of OwnText. It returns nil for "". Of a damaged text no rule is known.
func ParseOwn(text string) *tarnv1.OwnSettings {
	if text == "" {
		return nil
	}
	own := &tarnv1.OwnSettings{}
	if (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal([]byte(text), own) != nil {
		return &tarnv1.OwnSettings{RulesOmitted: true}
	}
	return own
}

// FitOwn removes the rules from settings that are too long for a property, and then the policies of replicas.
func FitOwn(own *tarnv1.OwnSettings) {
	if !fits(own) {
		OmitRules(own)
		own.RuleIds = nil
	}
	if !fits(own) {
		own.Keeps = nil
	}
}

// fits estimates the length of OwnText from above, and gives the same answer in each build. A string needs up to four
// bytes more as JSON than in the wire format.
func fits(own *tarnv1.OwnSettings) bool {
	const names = 200
	entries := len(own.GetWriters()) + len(own.GetReaders()) + len(own.GetSpecs()) + len(own.GetKeeps())
	entries += len(own.GetRuleIds().GetWriting()) + len(own.GetRuleIds().GetReading())
	return proto.Size(own)+4*entries+names <= maxOwnText
}

// OmitRules removes the clients from settings.
func OmitRules(own *tarnv1.OwnSettings) {
	own.RulesOmitted = own.GetRulesOmitted() || len(own.GetWriters())+len(own.GetReaders()) > 0
	own.Writers, own.Readers = nil, nil
}

// ValidOwn returns the valid part of settings that a host has sent, or nil for nil.
func ValidOwn(said *tarnv1.OwnSettings) *tarnv1.OwnSettings {
	if said == nil {
		return nil
	}
	own := proto.CloneOf(said)
	maps.DeleteFunc(own.Specs, func(key, value string) bool {
		return !slices.Contains(MemberKeys(), key) || value != "" && Check(key, value) != nil
	})
	maps.DeleteFunc(own.Keeps, func(_, policy string) bool { return Check(KeepKey, policy) != nil })
	if slices.ContainsFunc(slices.Concat(own.GetWriters(), own.GetReaders()), func(to string) bool { return !Clients(to).IsValid() }) {
		OmitRules(own)
	}
	FitOwn(own)
	return own
}

// Clients returns the prefix of a rule's access_to. It is invalid unless the text is canonical, and then contains nothing.
func Clients(accessTo string) netip.Prefix {
	if addr, err := netip.ParseAddr(accessTo); err == nil && addr.WithZone("").String() == accessTo {
		return netip.PrefixFrom(addr, addr.BitLen())
	}
	if prefix, err := netip.ParsePrefix(accessTo); err == nil && prefix.Masked().String() == accessTo {
		return prefix
	}
	return netip.Prefix{}
}
