package gossip

// ControlNodes returns the API addresses of the live control-plane nodes in the ring, and that of the
// node with the highest announced term ("" if none has led). This is only a hint of where to connect;
// the server's certificate authenticates it.
func (r *Ring) ControlNodes() (addresses []string, leader string) {
	term := uint64(0)
	for _, m := range r.Members() {
		if m.State != StateAlive || m.Meta.Role != RoleControl || m.Meta.APIAddress == "" {
			continue
		}
		addresses = append(addresses, m.Meta.APIAddress)
		if m.Meta.Leads > term {
			term, leader = m.Meta.Leads, m.Meta.APIAddress
		}
	}
	return addresses, leader
}
