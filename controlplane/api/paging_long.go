package api

import (
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"tarn/controlplane/gate"
)

// A node remembers the order of up to maxOrders lists that are longer than longList, each for orderLife.
// Otherwise every page would pass over all records, and the whole list would take quadratic time.
const (
	longList  = 5 * gate.MaxPage
	maxOrders = 8
	orderLife = time.Minute
)

// orders holds the orders of the long lists that are being read. The zero value is empty. It is safe for
// concurrent use.
type orders struct {
	mu   sync.Mutex
	kept []*order // the oldest first
}

// order has the sorted positions of a list's records. The first page that needs them sorts them.
type order struct {
	key       string
	until     time.Time
	sort      sync.Once
	positions []gate.Cursor
}

// begin starts a new order for key, so that a reader sees all records that existed at its first page.
func (o *orders) begin(key string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.kept = slices.DeleteFunc(o.kept, func(k *order) bool { return k.key == key })
	o.kept = append(slices.Delete(o.kept, 0, max(0, len(o.kept)+1-maxOrders)), &order{key: key, until: time.Now().Add(orderLife)})
}

// find returns the order for key, or nil. It drops those that have expired.
func (o *orders) find(key string) *order {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.kept = slices.DeleteFunc(o.kept, func(k *order) bool { return time.Now().After(k.until) })
	if i := slices.IndexFunc(o.kept, func(k *order) bool { return k.key == key }); i >= 0 {
		return o.kept[i]
	}
	return nil
}

// listKey names a list by its caller and its request, apart from the page.
func listKey(who gate.Caller, req proto.Message) string {
	m := proto.Clone(req).ProtoReflect()
	for _, name := range []protoreflect.Name{"page_token", "limit", "offset"} {
		if field := m.Descriptor().Fields().ByName(name); field != nil {
			m.Clear(field)
		}
	}
	filters, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m.Interface()) // it was decoded, so it can be encoded
	return fmt.Sprintf("%s %v %q %s", m.Descriptor().Name(), who.Grant, who.Project, filters)
}

// list is a list that may be long. get finds a record by id. keep must also refuse the records that
// have left all since an earlier page.
type list[T any] struct {
	key  string
	all  iter.Seq[T]
	get  func(id string) (T, bool)
	keep func(T) bool
	at   func(T) gate.Cursor
}

// page is like the function page. The later pages of a long list have current records, but the order
// and the total of up to orderLife ago.
func (l list[T]) page(o *orders, w window) (found []T, next string, total int32) {
	known := o.find(l.key)
	if known == nil || w.token == "" {
		if found, next, total = page(l.all, l.keep, l.at, w); next != "" && (total > longList || known != nil) {
			o.begin(l.key)
		}
		return found, next, total
	}
	known.sort.Do(func() { known.positions = l.positions(w) })
	i, exact := slices.BinarySearchFunc(known.positions, w.start(), w.compare)
	if exact {
		i++
	}
	for ; i < len(known.positions) && len(found) < w.size(); i++ {
		if item, ok := l.get(known.positions[i].ID); ok && l.keep(item) {
			found = append(found, item)
		}
	}
	if i < len(known.positions) {
		next = known.positions[i-1].Token()
	}
	return found, next, int32(len(known.positions))
}

func (l list[T]) positions(w window) (all []gate.Cursor) {
	for item := range l.all {
		if l.keep(item) {
			all = append(all, l.at(item))
		}
	}
	slices.SortFunc(all, w.compare)
	return all
}

// withIDs yields the records that have one of the ids, each once.
func withIDs[T any](ids []string, get func(id string) (T, bool)) iter.Seq[T] {
	return func(yield func(T) bool) {
		for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
			if item, ok := get(id); ok && !yield(item) {
				return
			}
		}
	}
}
