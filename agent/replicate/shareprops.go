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

	"tarn/agent/properties"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// The active replica tells the share's properties on request, and its heads carry a serial of them. A
// copy asks before its first stream, when the serial changes, and before the final snapshot of a
// promotion.

// shareProperties is a copy's knowledge of the share's properties and of its own.
type shareProperties struct {
	// share is the source's last answer, from the replica source. Its Values are nil while none is known.
	share  stream.Properties
	source string
	// asked is when the request for that answer began.
	asked time.Time
	// heard is the serial that the feed told last, and outdated says that it is a new one. ask says that the
	// next pull has to ask.
	heard         uint64
	outdated, ask bool
	// own are the properties of the dataset with the GUID of, as of read; base those of the dataset above.
	own, base zfs.Properties
	of        zfs.GUID
	read      time.Time
	aliases   map[properties.Alias]bool
	change    properties.Change
}

func (p *shareProperties) plan() {
	p.change = properties.Plan(p.share.Values, p.own, p.base, p.aliases)
}

// readBack learns that this ZFS shows a value under another name, when it has done so twice in a row.
// The first time, an administrator may have changed the property after it was set.
func (p *shareProperties) readBack(a properties.Alias) {
	_, again := p.aliases[a]
	maps.DeleteFunc(p.aliases, func(other properties.Alias, sure bool) bool { return other.Name == a.Name && !sure })
	if a.Shown != a.Set {
		p.aliases[a] = again
	}
}

// hear takes in the serial of the source's head.
func (p *shareProperties) hear(serial uint64) {
	p.outdated = serial != 0 && serial != p.share.Serial && (p.outdated || serial != p.heard)
	p.heard = serial
}

// take notes a source's answer, unless it has a later one.
func (p *shareProperties) take(answer stream.Properties, source string, asked time.Time) {
	if asked.After(p.asked) {
		p.share, p.source, p.asked = answer, source, asked
		p.outdated = p.outdated && answer.Serial != p.heard
		p.plan()
	}
}

// askPatience bounds the wait for a source that has just told a new serial.
const askPatience = 10 * time.Second

// renewProperties asks the source beside its streams, one of which may take hours.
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

// propertiesDue reports that the copy's properties have to be read or changed.
func (s *state) propertiesDue() bool {
	return !s.propertiesRead() || !s.props.change.Empty()
}

// differing are the properties that decide who may use a copy's files, and that are not the share's.
func (s *state) differing() []string {
	if !s.following() || !s.propertiesRead() {
		return nil
	}
	return s.props.change.Differing
}

// propertiesRefused says that a copy cannot be given some of the share's properties.
type propertiesRefused struct {
	assignments []string
	cause       error
}

// Error implements error.
func (e propertiesRefused) Error() string {
	return fmt.Sprintf("cannot set %s: %v", strings.Join(e.assignments, ", "), e.cause)
}

// copyProperties reads the dataset's properties if they are not known, and else makes them the share's.
func (w *Worker) copyProperties(ctx context.Context) error {
	p := &w.s.props
	if !w.s.propertiesRead() {
		return w.readProperties(ctx)
	}
	if err := w.readProperties(ctx); err != nil || p.change.Empty() { // an unmount may have been enough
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

// applyProperties sets as many properties as the storage takes.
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

// noteProperties writes the mark that the plan asks for.
func (w *Worker) noteProperties(ctx context.Context) (err error) {
	p := &w.s.props
	switch {
	case !p.change.Remark:
		return nil
	case p.change.Mark == "": // old versions of ZFS set no empty value
		err = w.cfg.Engine.Inherit(ctx, w.l.dataset(), properties.Mark)
	default:
		err = w.cfg.Engine.Set(ctx, w.l.dataset(), map[string]string{properties.Mark: p.change.Mark})
	}
	if err != nil {
		return err
	}
	p.own, p.read = maps.Clone(p.own), time.Now()
	p.own[properties.Mark] = zfs.Property{Value: p.change.Mark, Source: zfs.SourceLocal}
	p.plan()
	return nil
}

// askProperties asks a source for the share's properties, and drops the values that may not travel.
func (w *Worker) askProperties(ctx context.Context, req stream.Request) (*stream.Properties, error) {
	answer, err := w.cfg.Source.Properties(ctx, req)
	if err != nil {
		return nil, err
	}
	if answer.Values != nil {
		answer.Values, _ = properties.Trusted(answer.Values)
	}
	return &answer, nil
}

// propertyListing is a dataset's part of a listing of its pool, which began at a time.
type propertyListing struct {
	own, base zfs.Properties
	begun     time.Time
}

// SeeProperties gives the worker the properties of its dataset and of the one above, from a listing
// that began at a time. Nobody changes the maps afterwards.
func (w *Worker) SeeProperties(own, base zfs.Properties, begun time.Time) {
	w.mu.Lock()
	w.listing = &propertyListing{own, base, begun}
	w.mu.Unlock()
	w.poke()
}

// takeListing acts on the last listing of properties: the active replica tells its followers of a
// change, and a copy undoes it.
func (w *Worker) takeListing() {
	w.mu.Lock()
	seen := w.listing
	w.listing = nil
	w.mu.Unlock()
	p := &w.s.props
	if seen == nil || w.s.f.ds == nil {
		return
	}
	p.base = seen.base
	switch {
	case w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE:
		_, w.s.uncopied = w.publishProperties(seen.own)
	case w.s.propertiesRead() && seen.begun.After(p.read):
		p.own, p.read = seen.own, seen.begun
		p.plan()
	}
}

// publishProperties posts the share's properties for its followers, and counts the user properties
// that are too many.
func (w *Worker) publishProperties(own zfs.Properties) (stream.Properties, int) {
	values, beyond := properties.Of(own)
	return w.cfg.Board.SetProperties(w.cfg.ReplicaID, values), beyond
}

// tellProperties answers a follower. It is safe beside Run.
func (w *Worker) tellProperties(ctx context.Context) (stream.Properties, error) {
	own, err := allProperties(ctx, w.cfg.Engine, w.l.dataset())
	if err != nil {
		return stream.Properties{}, err
	}
	answer, _ := w.publishProperties(own)
	return answer, nil
}

// propertiesReport is the error of a copy that lacks one of the share's access properties, or of an
// active replica with more user properties than travel; nil if there is neither.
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
