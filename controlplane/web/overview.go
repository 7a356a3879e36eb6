package web

import (
	"cmp"
	"fmt"
	"html/template"
	"slices"
	"strconv"
	"strings"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// Limits of the lists on one page. Each list has its worst rows first.
const (
	rowsPerPage   = 30
	maxProblems   = 10
	maxTransfers  = 10
	maxHostsShown = 40
)

// overview is the content of the first page.
type overview struct {
	Status   *tarnv1.ClusterStatus
	Verdict  mark
	Headline string
	Problems []problemRow
	// MoreProblems, MoreTransfers and MoreHosts count the rows that are left out.
	MoreProblems, MoreTransfers, MoreHosts int
	Transfers                              []*replicaRow
	Shares                                 paged[*shareRow]
	// Empty is set if the person has no shares at all.
	Empty bool
	Zones []zone
	// HTML is the template "overview", executed with the other fields.
	HTML template.HTML
}

type zone struct {
	Name  string
	Hosts []*hostRow
}

// loadOverview renders the same facts only once, because many browsers keep this page open.
func loadOverview(v *visit) (any, error) {
	inv, err := v.inventory()
	if err != nil {
		return nil, err
	}
	plain := v.r.URL.RawQuery == ""
	if kept := inv.overview.Load(); plain && kept != nil && kept.Status == v.status {
		return kept, nil
	}
	o := v.overview(inv)
	v.Page = o
	if o.HTML, err = v.views.render("overview", "overview", v); err == nil && plain {
		inv.overview.Store(o)
	}
	return o, err
}

func (v *visit) overview(inv *inventory) *overview {
	o := &overview{Status: v.status, Empty: inv.complete && len(inv.shares) == 0, Problems: v.problems()}
	o.Verdict, o.Headline = v.verdict(inv)
	if v.Query("problems") != "all" {
		o.Problems, o.MoreProblems = first(o.Problems, maxProblems)
	}
	var shares []*shareRow
	filter := strings.ToLower(v.Query("q"))
	for _, s := range inv.shares {
		if filter == "" || s.matches(filter) {
			shares = append(shares, s)
		}
		for _, r := range s.Replicas {
			if r.GetObserved().GetTransfer() != nil && !r.IsOwner() && !v.Stale {
				o.Transfers = append(o.Transfers, r)
			}
		}
	}
	o.Shares = pageOf(v, shares)
	slices.SortStableFunc(o.Transfers, func(a, b *replicaRow) int {
		return cmp.Compare(b.GetObserved().GetTransfer().GetExpectedBytes(), a.GetObserved().GetTransfer().GetExpectedBytes())
	})
	o.Transfers, o.MoreTransfers = first(o.Transfers, maxTransfers)
	hosts := inv.hosts
	if v.Query("hosts") != "all" {
		hosts, o.MoreHosts = first(hosts, maxHostsShown)
	}
	o.Zones = byZone(hosts)
	return o
}

// matches reports whether the share's name, id, project or one of its places contains filter, which
// is in lower case.
func (s *shareRow) matches(filter string) bool {
	words := []string{s.Title, s.GetId(), s.GetProjectId()}
	for _, r := range s.Replicas {
		words = append(words, r.GetAvailabilityZone(), display.Place(r))
	}
	return strings.Contains(strings.ToLower(strings.Join(words, "\n")), filter)
}

// verdict rates the cluster as `tarn check` does, but is good only if the state of every share and
// host is known to be good.
func (v *visit) verdict(inv *inventory) (mark, string) {
	shares := map[tone]int{}
	for _, s := range inv.shares {
		shares[s.tone()]++
	}
	switch severity := display.Severity(v.status); {
	case v.Stale:
		return mark{unknown, "Unknown"}, "It is not known whether the shares are served and copied"
	case v.status == nil || !inv.complete:
		return mark{unknown, "Unknown"}, "The policy hides a part of the state from you"
	case severity == tarnv1.Severity_SEVERITY_CRITICAL:
		return mark{critical, "Critical"}, headline(v.status)
	case severity == tarnv1.Severity_SEVERITY_WARNING:
		return mark{warning, "Warning"}, headline(v.status)
	case shares[critical]+shares[warning] > 0:
		return mark{warning, "Warning"}, count(shares[critical]+shares[warning], "share", "needs", "need") + " attention"
	case shares[unknown] > 0:
		return mark{unknown, "Unknown"}, "The hosts have not yet reported on " + display.Plural(shares[unknown], "share")
	case len(inv.hosts) > 0 && inv.hosts[0].State.Tone != good:
		return mark{unknown, "Unknown"}, "Not all hosts have reported yet"
	case shares[busy] > 0:
		return mark{busy, "Working"}, count(shares[busy], "share", "is", "are") + " changing or catching up"
	case len(inv.shares) == 0:
		return mark{neutral, "Ready"}, "There are no shares yet"
	}
	return mark{good, "OK"}, "Every share is served and copied as promised"
}

// headline names the worst fact of a status that has problems.
func headline(s *tarnv1.ClusterStatus) string {
	problems := display.Problems(s, tarnv1.Severity_SEVERITY_CRITICAL) + display.Problems(s, tarnv1.Severity_SEVERITY_WARNING)
	switch {
	case s.GetSharesNotServed() > 0:
		return count(int(s.GetSharesNotServed()), "share", "is", "are") + " not served"
	case s.GetHostsDown() > 0:
		return count(int(s.GetHostsDown()), "host", "is", "are") + " down"
	}
	return count(max(int(problems), 1), "problem", "needs", "need") + " attention"
}

// count returns a number with its noun and the matching form of a verb.
func count(n int, noun, singular, plural string) string {
	if n == 1 {
		plural = singular
	}
	return display.Plural(n, noun) + " " + plural
}

func byZone(hosts []*hostRow) (zones []zone) {
	hosts = slices.Clone(hosts)
	slices.SortStableFunc(hosts, func(a, b *hostRow) int { return cmp.Compare(a.GetAvailabilityZone(), b.GetAvailabilityZone()) })
	for _, h := range hosts {
		if len(zones) == 0 || zones[len(zones)-1].Name != h.GetAvailabilityZone() {
			zones = append(zones, zone{Name: h.GetAvailabilityZone()})
		}
		last := &zones[len(zones)-1]
		last.Hosts = append(last.Hosts, h)
	}
	return zones
}

// first returns the first n of all, and the number of the others.
func first[T any](all []T, n int) ([]T, int) { return all[:min(n, len(all))], max(0, len(all)-n) }

// paged is one page of a list.
type paged[T any] struct {
	Rows []T
	// Range says which rows these are. It is empty if they are all.
	Range string
	// Previous and Next are the queries of the neighbouring pages, or "".
	Previous, Next string
}

// pageOf returns the page of all that the query's parameter "page" selects, counted from 1.
func pageOf[T any](v *visit, all []T) paged[T] {
	pages := (len(all) + rowsPerPage - 1) / rowsPerPage
	if pages <= 1 {
		return paged[T]{Rows: all}
	}
	n, _ := strconv.Atoi(v.Query("page")) // any other text selects the first page
	n = min(max(n, 1), pages)
	from, to := (n-1)*rowsPerPage, min(n*rowsPerPage, len(all))
	p := paged[T]{Rows: all[from:to], Range: fmt.Sprintf("%d–%d of %d", from+1, to, len(all))}
	if n > 1 {
		p.Previous = v.With("page", strconv.Itoa(n-1))
	}
	if n < pages {
		p.Next = v.With("page", strconv.Itoa(n+1))
	}
	return p
}
