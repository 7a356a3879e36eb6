package replicate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/properties"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// The active replica returns the share's properties on request, and its heads carry a serial number
// that changes with them. A secondary requests them before its first stream, when the serial changes,
// and before the final snapshot of a promotion.

// shareProperties is a secondary's cache of the share's properties and of its dataset's.
type shareProperties struct {
	// share is the last answer, and source is the replica that gave it. Values is nil before the first
	// answer.
	share  stream.Properties
	source string
	// asked is when the request for that answer began.
	asked time.Time
	// heard is the last serial from the feed, and outdated means that share does not match it yet. ask
	// makes the next pull request the properties.
	heard         uint64
	outdated, ask bool
	// own holds the properties of the dataset whose GUID is of, as listed at the time read. base holds
	// those of the parent dataset.
	own, base zfs.Properties
	of        zfs.GUID
	read      time.Time
	aliases   map[properties.Alias]bool
	change    properties.Change
}

func (p *shareProperties) plan() {
	p.change = properties.Plan(p.share.Values, p.own, p.base, p.aliases)
}

// readBack records the value that ZFS shows for a property that was just set. A different value is
// accepted as an alias only the second time in a row, because the first time an administrator may have
// changed the property in between.
func (p *shareProperties) readBack(a properties.Alias) {
	_, again := p.aliases[a]
	maps.DeleteFunc(p.aliases, func(other properties.Alias, sure bool) bool { return other.Name == a.Name && !sure })
	if a.Shown != a.Set {
		p.aliases[a] = again
	}
}

// hear records the properties' serial from the source's head.
func (p *shareProperties) hear(serial uint64) {
	p.outdated = serial != 0 && serial != p.share.Serial && (p.outdated || serial != p.heard)
	p.heard = serial
}

// take stores an answer of the source, unless the stored one was requested later.
func (p *shareProperties) take(answer stream.Properties, source string, asked time.Time) {
	if asked.After(p.asked) {
		p.share, p.source, p.asked = answer, source, asked
		p.outdated = p.outdated && answer.Serial != p.heard
		p.plan()
	}
}

// askPatience is the timeout of the request in renewProperties.
const askPatience = 10 * time.Second

// renewProperties requests the share's properties independently of any running stream, which may take
// hours.
func (w *Worker) renewProperties(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	asked := time.Now()
	answer, err := w.askProperties(ctx, w.request(do(doPull)))
	if err == nil {
		w.s.props.take(*answer, w.s.a.GetSource().GetReplicaId(), asked)
		w.s.props.outdated = false
	}
	return err
}

// propertiesRead reports whether the dataset's own properties are known.
func (s *state) propertiesRead() bool {
	return s.f.ds != nil && s.props.own != nil && s.props.of == s.f.ds.GUID
}

// propertiesDue reports whether the secondary's properties must be read or changed.
func (s *state) propertiesDue() bool {
	return !s.propertiesRead() || !s.props.change.Empty()
}

// differing returns the access properties whose values on this secondary differ from the share's.
func (s *state) differing() []string {
	if !s.following() || !s.propertiesRead() {
		return nil
	}
	return s.props.change.Differing
}

// propertiesRefused is the error for share properties that cannot be set on a secondary.
type propertiesRefused struct {
	assignments []string
	cause       error
}

// Error implements error.
func (e propertiesRefused) Error() string {
	return fmt.Sprintf("cannot set %s: %v", strings.Join(e.assignments, ", "), e.cause)
}

// copyProperties makes the dataset's properties match the share's. If they have not been read yet, it
// only reads them.
func (w *Worker) copyProperties(ctx context.Context) error {
	p := &w.s.props
	if !w.s.propertiesRead() {
		return w.readProperties(ctx)
	}
	if err := w.readProperties(ctx); err != nil || p.change.Empty() { // an unmount may have removed the difference
		return err
	}
	set, refused := p.change.Set, w.applyProperties(ctx, p.change)
	if err := w.readProperties(ctx); err != nil {
		return err
	}
	for name, value := range set {
		if refused == nil {
			p.readBack(properties.Alias{Name: name, Set: value, Shown: p.own[name].Value})
		}
	}
	p.plan()
	return cmp.Or(w.noteProperties(ctx), refused)
}

func (w *Worker) readProperties(ctx context.Context) (err error) {
	p, begun := &w.s.props, time.Now()
	if p.base == nil {
		if p.base, err = allProperties(ctx, w.cfg.Engine, w.l.root()); err != nil {
			return err
		}
	}
	own, err := allProperties(ctx, w.cfg.Engine, w.l.dataset())
	if err != nil {
		return err
	}
	p.own, p.of, p.read = own, w.s.f.ds.GUID, begun
	p.plan()
	return nil
}

// applyProperties applies a change. If ZFS rejects the new values as a group, it sets them one by one
// and returns the rejected ones as a propertiesRefused.
func (w *Worker) applyProperties(ctx context.Context, c properties.Change) error {
	e, name := w.cfg.Engine, w.l.dataset()
	for _, prop := range c.Inherit {
		if err := e.Inherit(ctx, name, prop); err != nil {
			return err
		}
	}
	if len(c.Set) == 0 {
		return nil
	}
	if err := e.Set(ctx, name, c.Set); !refusedValue(err) {
		return err
	}
	var refused propertiesRefused
	for _, prop := range slices.Sorted(maps.Keys(c.Set)) {
		if err := e.Set(ctx, name, map[string]string{prop: c.Set[prop]}); err != nil {
			refused = propertiesRefused{append(refused.assignments, fmt.Sprintf("%s=%.40q", prop, c.Set[prop])), err}
		}
	}
	if refused.cause == nil {
		return nil
	}
	return refused
}

// noteProperties updates the tarn:properties mark if the planned change requires it.
func (w *Worker) noteProperties(ctx context.Context) error {
	p := &w.s.props
	if !p.change.Remark {
		return nil
	}
	if err := w.writePropertiesMark(ctx, p.change.Mark); err != nil {
		return err
	}
	p.own, p.read = maps.Clone(p.own), time.Now()
	p.own[properties.Mark] = zfs.Property{Value: p.change.Mark, Source: zfs.SourceLocal}
	p.plan()
	return nil
}

func (w *Worker) writePropertiesMark(ctx context.Context, value string) error {
	if value == "" { // old ZFS versions cannot set an empty value
		return w.forget(ctx, properties.Mark)
	}
	w.s.touched = true
	return w.cfg.Engine.Set(ctx, w.l.dataset(), map[string]string{properties.Mark: value})
}

// askProperties requests the share's properties from a source, and drops the values that must not be
// replicated.
func (w *Worker) askProperties(ctx context.Context, req stream.Request) (*stream.Properties, error) {
	answer, err := w.cfg.Source.Properties(ctx, req)
	if err != nil {
		return nil, err
	}
	if answer.Values != nil {
		answer.Values, _ = properties.Trusted(answer.Values)
	}
	if w.newestAssignment().GetRecovering() {
		enclosureAsBarrier(answer.Values)
	}
	return &answer, nil
}

// propertyListing is one dataset's part of a pool-wide listing of properties that started at begun.
type propertyListing struct {
	own, base zfs.Properties
	begun     time.Time
}

// SeeProperties gives the worker the properties of its dataset and of the parent, from a listing that
// started at begun. The caller must not modify the maps afterwards.
func (w *Worker) SeeProperties(own, base zfs.Properties, begun time.Time) {
	w.mu.Lock()
	w.asked.listing = &propertyListing{own, base, begun}
	w.mu.Unlock()
	w.poke()
}

// takeListing processes the listing from SeeProperties. The active replica publishes changed
// properties to its secondaries; a secondary plans to undo local changes.
func (w *Worker) takeListing() {
	w.mu.Lock()
	seen := w.asked.listing
	w.asked.listing = nil
	w.mu.Unlock()
	p := &w.s.props
	if seen == nil || w.s.f.ds == nil {
		return
	}
	p.base = seen.base
	w.findBarrier()
	switch {
	case w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE:
		_, w.s.uncopied = w.publishProperties(seen.own)
	case w.s.propertiesRead() && seen.begun.After(p.read):
		p.own, p.read = seen.own, seen.begun
		p.plan()
	}
}

// publishProperties puts the share's properties on the board. It also returns the number of user
// properties that exceed the limit and are not replicated.
func (w *Worker) publishProperties(own zfs.Properties) (stream.Properties, int) {
	values, beyond := properties.Of(own)
	found, _ := w.barrier.Load().(string)
	if values[zfs.PropBarrier] = publishedBarrier(own, found); values[zfs.PropBarrier] == "" {
		delete(values, zfs.PropBarrier)
	}
	if delete(values, zfs.PropRecorded); inventory.AssignedKind(w.newestAssignment()) == inplace.Source {
		values[zfs.PropRecorded] = properties.Record(w.l.dataset(), own)
	}
	quotas := properties.ShareQuotas(properties.Described(own), w.newestAssignment().GetGroupId() != "")
	return w.cfg.Board.SetProperties(w.cfg.ReplicaID, values, quotas.String()), beyond
}

// serveProperties reads the share's properties for a secondary's request. It may be called concurrently
// with Run.
func (w *Worker) serveProperties(ctx context.Context) (stream.Properties, error) {
	own, err := allProperties(ctx, w.cfg.Engine, w.l.dataset())
	if err != nil {
		return stream.Properties{}, err
	}
	answer, _ := w.publishProperties(own)
	return answer, nil
}

// propertiesReport returns the error report for a secondary whose access properties differ from the
// share's, or for an active replica with too many user properties to replicate. Otherwise it returns
// nil.
func (w *Worker) propertiesReport() *tarnv1.ReplicaError {
	e := &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER, Retrying: true}
	if w.s.uncopied > 0 {
		e.Message = fmt.Sprintf("%d user properties do not reach the copies, since only %d do: remove some with `zfs inherit NAME %s`",
			w.s.uncopied, properties.MaxUser, w.l.dataset())
		return e
	}
	names := w.s.differing()
	if len(names) == 0 {
		return nil
	}
	cause := "this host's ZFS does not have that"
	if f := w.failures[doProperties]; f != nil {
		cause, e.Since = f.err.Error(), timestamppb.New(f.since)
	}
	e.Message = fmt.Sprintf("the copy is not exported, because %s differs from the active replica's and other users could use its files: %s "+
		"(upgrade ZFS and tarn on this host, or change the property on the active replica)", strings.Join(names, ", "), cause)
	return e
}
