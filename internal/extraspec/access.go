package extraspec

import tarnv1 "tarn/proto/tarn/v1"

// Nobody is the default of tarn:anonuid and tarn:anongid.
const Nobody = 65534

// AccessKeys returns the keys that decide on the rights of NFS clients. A member of a group may have its own values.
func AccessKeys() []string { return []string{SquashKey, AnonUIDKey, AnonGIDKey, InheritRulesKey} }

// MappingKeys returns those of AccessKeys that decide as which users the clients act.
func MappingKeys() []string { return []string{SquashKey, AnonUIDKey, AnonGIDKey} }

// GivesMore reports whether a value of one of MappingKeys lets a client act as a user that it cannot be with specs. A client
// that is not always squashed can claim any user but root.
func GivesMore(key, value string, specs map[string]string) bool {
	switch id := idOrNobody(value); {
	case key == SquashKey:
		return Squash(map[string]string{key: value}) < Squash(specs)
	case key != AnonUIDKey && key != AnonGIDKey, id == Nobody, id == idOrNobody(specs[key]):
		return false
	default:
		return Squash(specs) == tarnv1.Squash_SQUASH_ALL || id == 0 && Squash(specs) == tarnv1.Squash_SQUASH_ROOT
	}
}

// Anonymous returns tarn:anonuid and tarn:anongid. An invalid value counts as absent.
func Anonymous(specs map[string]string) (uid, gid uint32) {
	return idOrNobody(specs[AnonUIDKey]), idOrNobody(specs[AnonGIDKey])
}

// HasAnonymous reports whether tarn:anonuid or tarn:anongid differs from its default.
func HasAnonymous(specs map[string]string) bool {
	uid, gid := Anonymous(specs)
	return uid != Nobody || gid != Nobody
}

// With these values of tarn:inherit_access a member has the access of its group, whatever the members above it have.
// InheritUndecided is set by tarn, and is a problem.
const (
	InheritGroup     = "group"
	InheritUndecided = "undecided"
)

// SkipsMembers reports whether tarn:inherit_access has one of those values.
func SkipsMembers(specs map[string]string) bool {
	return specs[InheritRulesKey] == InheritGroup || specs[InheritRulesKey] == InheritUndecided
}

// InheritsRules reports whether a member has other access rules than its own. That is the default.
func InheritsRules(specs map[string]string) bool {
	return specs[InheritRulesKey] == "" || Truth(specs[InheritRulesKey]) || SkipsMembers(specs)
}

func checkInherit(value string) error {
	if SkipsMembers(map[string]string{InheritRulesKey: value}) {
		return nil
	}
	_, err := ParseBool(value)
	return err
}

func idOrNobody(text string) uint32 {
	if text == "" {
		return Nobody
	}
	id, err := parseID(text)
	if err != nil {
		return Nobody
	}
	return id
}

func checkID(text string) error {
	_, err := parseID(text)
	return err
}

// Check returns the rule that a value of one of MemberKeys breaks, or nil.
func Check(key, value string) error { return new(Specs).readers()[key](value) }
