package extraspec

// Nobody is the default of tarn:anonuid and tarn:anongid.
const Nobody = 65534

// AccessKeys returns the keys that decide on the rights of NFS clients. A member of a group may have its own values.
func AccessKeys() []string { return []string{SquashKey, AnonUIDKey, AnonGIDKey, InheritRulesKey} }

// Anonymous returns tarn:anonuid and tarn:anongid. An invalid value counts as absent.
func Anonymous(specs map[string]string) (uid, gid uint32) {
	return idOrNobody(specs[AnonUIDKey]), idOrNobody(specs[AnonGIDKey])
}

// HasAnonymous reports whether tarn:anonuid or tarn:anongid differs from its default.
func HasAnonymous(specs map[string]string) bool {
	uid, gid := Anonymous(specs)
	return uid != Nobody || gid != Nobody
}

// InheritsRules reports whether the access rules of its group apply to a member. That is the default.
func InheritsRules(specs map[string]string) bool {
	return specs[InheritRulesKey] == "" || Truth(specs[InheritRulesKey])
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

// Check returns the rule that a value of one of AccessKeys breaks, or nil.
func Check(key, value string) error { return new(Specs).readers()[key](value) }
