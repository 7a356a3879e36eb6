package schedule

// scan places without the index by running every filter on every pool. Place uses it where the index
// does not apply, and the tests compare the index with it.
func scan(s *search, pools []*poolEntry) candidate {
	var best candidate
	for _, e := range pools {
		if filter, _ := s.refuse(e); filter != "" {
			continue
		}
		if c := s.candidate(e); c.better(best) {
			best = c
		}
	}
	return best
}
