package conf

import (
	"cmp"
	"path"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// Layout is the part of a Config that says where the datasets of replicas are.
type Layout struct {
	Storage string
	Base    string
	Pools   []PoolConfig
}

// Layout returns the engine, the base dataset and the pools.
func (c Config) Layout() Layout { return Layout{Storage: c.Storage, Base: c.Base, Pools: c.Pools} }

// Pool returns the configuration of the named pool; ok is false if the host has no such pool.
func (l Layout) Pool(name string) (p PoolConfig, ok bool) {
	for _, p := range l.Pools {
		if p.Name == name {
			return p, true
		}
	}
	return PoolConfig{}, false
}

// Root returns the name of the parent dataset of all replicas in a pool.
func (l Layout) Root(pool string) string { return path.Join(pool, l.Base) }

// Dataset returns the name of an assigned replica's dataset.
func (l Layout) Dataset(as *tarnv1.Assignment) string { return cmp.Or(l.Place(as), l.BelowBase(as)) }

// BelowBase returns the name that an assigned replica's dataset has unless it is in place.
func (l Layout) BelowBase(as *tarnv1.Assignment) string {
	return path.Join(l.Root(as.GetPool()), as.GetReplicaId())
}

// Place returns the name of an assigned replica's dataset if that is in place, and otherwise "".
func (l Layout) Place(as *tarnv1.Assignment) string {
	if strings.HasPrefix(as.GetDataset(), l.Root(as.GetPool())+"/") {
		return ""
	}
	return as.GetDataset()
}

// PoolNames returns the names of all pools.
func (l Layout) PoolNames() (names []string) {
	for _, p := range l.Pools {
		names = append(names, p.Name)
	}
	return names
}
