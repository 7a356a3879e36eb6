package web

// hostPage is the content of a host's page.
type hostPage struct {
	*hostRow
	Problems []problemRow
	Rows     paged[*replicaRow]
	// Serves counts the shares whose active replica is on the host, and Unserved those of them that
	// clients cannot reach.
	Serves, Unserved int
}

func loadHost(v *visit) (any, error) {
	h, err := ask(v.ctx, v.api.Hosts.GetHost, v.byID())
	if err != nil {
		return nil, err
	}
	inv, err := v.inventory()
	if err != nil {
		return nil, err
	}
	p := &hostPage{hostRow: v.hostRow(h), Problems: v.problemsOf(h.GetId())}
	replicas := inv.replicasOn(h.GetId())
	for _, r := range replicas {
		if !r.IsOwner() {
			continue
		}
		if p.Serves++; r.Share.Served.Tone == critical {
			p.Unserved++
		}
	}
	p.Rows = pageOf(v, replicas)
	return p, nil
}

func (inv *inventory) replicasOn(hostID string) (found []*replicaRow) {
	for _, s := range inv.shares {
		for _, r := range s.Replicas {
			if r.GetHostId() == hostID {
				found = append(found, r)
			}
		}
	}
	return found
}
