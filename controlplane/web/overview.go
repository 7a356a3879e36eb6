package web

import (
	"cmp"
	"fmt"
	"html/template"
	"slices"
	"strconv"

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
	if o.Shares, err = v.queriedShares(inv); err != nil {
		return nil, err
	}
	v.Page = o
	if o.HTML, err = v.views.render("overview", "overview", v); err == nil && plain {
		inv.overview.Store(o)
	}
	return o, err
}

func (v *visit) overview(inv *inventory) *overview {
	o := &overview{Status: v.status, Empty: inv.complete && inv.worst.total == 0, Problems: v.problems()}
	o.Transfers, o.MoreTransfers = inv.transfers, inv.moreTransfers
	o.Verdict, o.Headline = v.verdict(inv)
	if v.Query("problems") != "all" {
		o.Problems, o.MoreProblems = first(o.Problems, maxProblems)
	}
	hosts := inv.hosts
	if v.Query("hosts") != "all" {
		hosts, o.MoreHosts = first(hosts, maxHostsShown)
	}
	o.Zones = byZone(hosts)
	return o
}

// verdict rates the cluster as `tarn check` does, but is good only if the state of every share and
// host is known to be good.
func (v *visit) verdict(inv *inventory) (mark, string) {
	shares := inv.shares
	switch severity := display.Severity(v.status); {
	case v.Stale:
		return mark{unknown, "Unknown"}, "It is not known whether the shares are served and copied"
	case v.status == nil || !inv.complete:
		return mark{unknown, "Unknown"}, "The policy hides a part of the cluster from you"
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
	case inv.worst.total == 0:
		return mark{neutral, "Ready"}, "There are no shares yet"
	}
	return mark{good, "OK"}, "Every share is served and copied as promised"
}

// headline names the worst fact of a status that has problems.
func headline(s *tarnv1.ClusterStatus) string {
	problems := display.Problems(s, tarnv1.Severity_SEVERITY_CRITICAL) + display.Problems(s, tarnv1.Severity_SEVERITY_WARNING)
	for _, p := range s.GetProblemDetails() {
		if p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_ZONE_DOWN {
			return "Zone " + p.GetResource().GetName() + " is down"
		}
	}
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
	// total is the number of rows on all pages.
	total int
}

// pageNumber returns the page of a list of total rows that the query's parameter "page" selects, counted from 1.
func (v *visit) pageNumber(total int) int {
	n, _ := strconv.Atoi(v.Query("page")) // any other text selects the first page
	return max(min(n, (total+rowsPerPage-1)/rowsPerPage), 1)
}

// pageOf returns the page of all that the query selects.
func pageOf[T any](v *visit, all []T) paged[T] {
	n := v.pageNumber(len(all))
	return paged[T]{Rows: all[(n-1)*rowsPerPage : min(n*rowsPerPage, len(all))], total: len(all)}.numbered(v, n)
}

// numbered returns p with the range and the neighbours of page n.
func (p paged[T]) numbered(v *visit, n int) paged[T] {
	if p.total > rowsPerPage {
		p.Range = fmt.Sprintf("%d–%d of %d", (n-1)*rowsPerPage+1, min(n*rowsPerPage, p.total), p.total)
	}
	if n > 1 {
		p.Previous = v.With("page", strconv.Itoa(n-1))
	}
	if n*rowsPerPage < p.total {
		p.Next = v.With("page", strconv.Itoa(n+1))
	}
	return p
}
