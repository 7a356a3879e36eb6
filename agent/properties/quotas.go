package properties

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"

	"tarn/zfs"
)

// QuotaMark is the user property with the share's quotas that are not in force on a dataset: all of them on a copy, and on
// the active replica those that have not been set yet. A value that is in force outranks it.
const QuotaMark = "tarn:quotas"

// LeftQuotaMark is the user property with the quotas that were in force on a former active replica, until its successor
// is known to have them.
const LeftQuotaMark = "tarn:left-quotas"

// NoQuotas is the text of empty Quotas.
const NoQuotas = "none"

// interimKey is the entry of QuotaMark with the refquota that stands in for one which the data exceed.
const interimKey = "interim"

// Quotas holds quotas and reservations in bytes, by the names of their properties. A missing entry means none.
type Quotas map[string]int64

// quotaNames are the properties of Quotas, in the order in which they are set.
var quotaNames = []string{zfs.PropQuota, zfs.PropRefQuota, zfs.PropReservation, zfs.PropRefReservation}

// ParseQuotas reads the result of Quotas.String. It leaves out what is no quota.
func ParseQuotas(text string) Quotas { return entries(text).only(quotaNames...) }

func entries(text string) Quotas {
	if quota, refquota, old := strings.Cut(text, " "); old { // as 0.9 wrote it
		text = fmt.Sprintf("quota=%s,refquota=%s", quota, refquota)
	}
	q := Quotas{}
	for entry := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(entry, "=")
		q[name] = bytesOf(value)
	}
	return q
}

// bytesOf returns 0 for what is no number of bytes.
func bytesOf(value string) int64 {
	if n, err := strconv.ParseInt(value, 10, 64); err == nil {
		return max(0, n)
	}
	return 0
}

func (q Quotas) only(names ...string) Quotas {
	some := Quotas{}
	for _, name := range names {
		if q[name] > 0 {
			some[name] = q[name]
		}
	}
	return some
}

// Reservations returns q without quota and refquota.
func (q Quotas) Reservations() Quotas { return q.only(zfs.PropReservation, zfs.PropRefReservation) }

// Limits returns q without the reservations.
func (q Quotas) Limits() Quotas { return q.only(zfs.PropQuota, zfs.PropRefQuota) }

// String returns the assignments of q, separated by commas.
func (q Quotas) String() string {
	var list []string
	for _, name := range slices.Concat(quotaNames, []string{interimKey}) {
		if q[name] > 0 {
			list = append(list, fmt.Sprint(name, "=", q[name]))
		}
	}
	return cmp.Or(strings.Join(list, ","), NoQuotas)
}

// Each yields the name and the assignment of each entry. They are set one by one, since ZFS may refuse any of them.
func (q Quotas) Each() iter.Seq2[string, Values] {
	return func(yield func(string, Values) bool) {
		for _, name := range quotaNames {
			if q[name] > 0 && !yield(name, Values{name: strconv.FormatInt(q[name], 10)}) {
				return
			}
		}
	}
}

// Lifted returns the properties that remove q.
func (q Quotas) Lifted() Values {
	values := Values{}
	for name := range q {
		values[name] = "none"
	}
	return values
}

// Marked returns the value of d's QuotaMark, which is NoQuotas if it has none.
func Marked(d zfs.Dataset) string { return cmp.Or(d.Local(QuotaMark), NoQuotas) }

// Mark returns the value of QuotaMark that records q on d. It goes on naming an interim refquota that is in force.
func (q Quotas) Mark(d zfs.Dataset) string {
	if hasInterim(d) && q[zfs.PropRefQuota] > 0 {
		return q.WithInterim(d.RefQuota)
	}
	return q.String()
}

// WithInterim returns the value of QuotaMark that records q, and that a refquota of this size only stands in for that of q.
func (q Quotas) WithInterim(refquota int64) string {
	all := Quotas{interimKey: refquota}
	maps.Copy(all, q)
	return all.String()
}

func hasInterim(d zfs.Dataset) bool {
	return d.RefQuota > 0 && d.RefQuota == entries(d.Local(QuotaMark))[interimKey]
}

// InForce returns the quotas that are set on d.
func InForce(d zfs.Dataset) Quotas {
	all := Quotas{zfs.PropQuota: d.Quota, zfs.PropRefQuota: d.RefQuota, zfs.PropReservation: d.Reservation, zfs.PropRefReservation: d.RefReservation}
	return all.only(quotaNames...)
}

// Waiting returns the quotas of d's QuotaMark for which no value is in force.
func Waiting(d zfs.Dataset) Quotas {
	q, set := ParseQuotas(d.Local(QuotaMark)), InForce(d)
	if hasInterim(d) {
		delete(set, zfs.PropRefQuota)
	}
	maps.DeleteFunc(q, func(name string, _ int64) bool { return set[name] > 0 })
	return q
}

// ShareQuotas returns the quotas of the share of which d is a replica in any role. Outside of a tree the share's size decides
// quota and refquota, so they are left out.
func ShareQuotas(d zfs.Dataset, inTree bool) Quotas {
	q := InForce(d)
	maps.Copy(q, Waiting(d))
	if !inTree {
		return q.Reservations()
	}
	return q
}

// QuotaShare sets the reserve of a quota: snapshots are removed early while less than 1/QuotaShare of it is free, and
// less than they take.
const QuotaShare = 3

// ErrCutsHistory refuses a quota that would have snapshots removed early. A copy may have states that no other replica has.
var ErrCutsHistory = errors.New("it would cut this replica's history, which counts towards it")

// Lister lists a dataset and those below it.
type Lister interface {
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
}

// CheckHistory returns ErrCutsHistory if that holds for the property name of q on d.
func (q Quotas) CheckHistory(ctx context.Context, e Lister, d zfs.Dataset, name string) error {
	free := q[name] - d.Used
	if name != zfs.PropQuota || free >= q[name]/QuotaShare {
		return nil
	}
	all, err := e.Datasets(ctx, d.Name)
	var history int64
	for _, below := range all {
		history += below.SnapshotsUsed
	}
	if history > 0 && free < history {
		return ErrCutsHistory
	}
	return err
}

// Described returns what the functions of this file read of a dataset whose properties are own.
func Described(own zfs.Properties) zfs.Dataset {
	return zfs.Dataset{
		Quota: bytesOf(own[zfs.PropQuota].Value), RefQuota: bytesOf(own[zfs.PropRefQuota].Value),
		Reservation: bytesOf(own[zfs.PropReservation].Value), RefReservation: bytesOf(own[zfs.PropRefReservation].Value), User: own,
		Used: bytesOf(own["used"].Value),
	}
}
