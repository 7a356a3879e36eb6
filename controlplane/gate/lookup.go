package gate

import (
	"slices"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// MayWrite reports whether project is the caller's own, or the caller is an operator.
func (c Caller) MayWrite(project string) bool {
	return c.IsOperator() || (c.Project != "" && c.Project == project)
}

// Share finds a share of the caller's project. This method and the others return the same
// NotFound for a record of another project as for one that does not exist.
func (c Caller) Share(v *raftfsm.View, id string) (*tarnv1.Share, error) {
	if s, ok := v.Share(id); ok && c.MayWrite(s.GetProjectId()) {
		return s, nil
	}
	return nil, NotFound("share", id)
}

// ReadableShare finds a share of the caller's project, or a public share of another one.
func (c Caller) ReadableShare(v *raftfsm.View, id string) (*tarnv1.Share, error) {
	if s, ok := v.Share(id); ok && s.GetIsPublic() {
		return s, nil
	}
	return c.Share(v, id)
}

// Replica finds a replica of the caller's project.
func (c Caller) Replica(v *raftfsm.View, id string) (*tarnv1.Replica, error) {
	if r, ok := v.Replica(id); ok && c.MayWrite(r.GetProjectId()) {
		return r, nil
	}
	return nil, NotFound("replica", id)
}

// Snapshot finds a snapshot of the caller's project.
func (c Caller) Snapshot(v *raftfsm.View, id string) (*tarnv1.Snapshot, error) {
	if s, ok := v.Snapshot(id); ok && c.MayWrite(s.GetProjectId()) {
		return s, nil
	}
	return nil, NotFound("snapshot", id)
}

// AccessRule finds an access rule of the caller's project.
func (c Caller) AccessRule(v *raftfsm.View, id string) (*tarnv1.AccessRule, error) {
	if r, ok := v.AccessRule(id); ok && c.MayWrite(r.GetProjectId()) {
		return r, nil
	}
	return nil, NotFound("access rule", id)
}

// Lock finds a lock of the caller's project.
func (c Caller) Lock(v *raftfsm.View, id string) (*tarnv1.Lock, error) {
	if l, ok := v.Lock(id); ok && c.MayWrite(l.GetProjectId()) {
		return l, nil
	}
	return nil, NotFound("lock", id)
}

// OwnsLock reports whether the caller may change the lock and see the fields that it hides: operators
// may, and so may the user who created it.
func (c Caller) OwnsLock(l *tarnv1.Lock) bool {
	return c.IsOperator() || !l.GetByOperator() && l.GetUserId() == c.Identity.ID
}

// ShareType finds a type by id or name. A type that the caller may not use is NotFound.
func (c Caller) ShareType(v *raftfsm.View, ref string) (*tarnv1.ShareType, error) {
	t, ok := v.ShareType(ref)
	if !ok {
		t, ok = v.ShareTypeByName(ref)
	}
	if ok && c.MayUse(t) {
		return t, nil
	}
	return nil, NotFound("share type", ref)
}

// MayUse reports whether the caller's project may have shares of the type t.
func (c Caller) MayUse(t *tarnv1.ShareType) bool {
	if t.GetIsPublic() || c.IsOperator() {
		return true
	}
	return slices.Contains(t.GetProjectAccess(), c.Project)
}

// SpeaksFor returns an error unless hostID is the id in the calling agent's certificate.
func (c Caller) SpeaksFor(hostID string) error {
	if c.Identity.ID != hostID {
		return Denied("field host_id: the certificate is of host %s", c.Identity.ID)
	}
	return nil
}

// Message finds a message to the caller's project.
func (c Caller) Message(v *raftfsm.View, id string) (*tarnv1.UserMessage, error) {
	if m, ok := v.Message(id); ok && c.MayWrite(m.GetProjectId()) {
		return m, nil
	}
	return nil, NotFound("message", id)
}

// QuotaProject returns the project whose quota a request refers to, given the request's project_id as
// wanted. An empty one means the caller's project. ClassDefaults yields "", the key under which the
// state stores the default limits. Only operators may name other projects.
func (c Caller) QuotaProject(wanted string) (string, error) {
	switch {
	case wanted == "":
		return c.Project, nil
	case wanted == ClassDefaults:
		return "", nil
	case !c.IsOperator() && wanted != c.Project:
		return "", Denied("field project_id: only operators see other projects' quotas")
	}
	return wanted, nil
}

// ShareNetwork finds a share network that the caller may see, by id or by a name that is unique in the
// caller's project.
func (c Caller) ShareNetwork(v *raftfsm.View, ref string) (found *tarnv1.ShareNetwork, _ error) {
	if n, ok := v.ShareNetwork(ref); ok && c.MayWrite(n.GetProjectId()) {
		return n, nil
	}
	for n := range v.ShareNetworksOfProject(c.Project) {
		if n.GetName() != ref {
			continue
		}
		if found != nil {
			return nil, Invalid("share_network", "%s and %s are both named %q; give the id", found.GetId(), n.GetId(), ref)
		}
		found = n
	}
	if found == nil {
		return nil, NotFound("share network", ref)
	}
	return found, nil
}
