package endpoint

import (
	"context"
	"errors"
	"path"
	"path/filepath"
	"sync"

	"tarn/agent/export"
)

// Disconnect drops all service addresses of the Host whose Config.Dir is dir. It uses only files.
func Disconnect(dir string) (err error) {
	all, _ := filepath.Glob(filepath.Join(dir, addresses, "*")) // the pattern is valid
	for _, service := range all {
		err = errors.Join(err, namespaceIn(service).Disconnect())
	}
	return err
}

// Severer cuts clients off from replicas. It uses only files on disk, so the dead-man needs no agent
// for it. Safe for concurrent use.
type Severer struct {
	dataDir string
	shared  sync.Map // *export.Severer of the host's server and of each share server, by directory
}

// NewSeverer returns a Severer for the agent or helper that uses dataDir. It starts nothing.
func NewSeverer(dataDir string) *Severer { return &Severer{dataDir: dataDir} }

// Sever disconnects the replica's service address, and then unexports its dataset from every server.
func (s *Severer) Sever(ctx context.Context, replica, dataset string) error {
	service := filepath.Join(DirOf(s.dataDir), addresses, replica)
	err := namespaceIn(service).Disconnect()
	var all []*export.Severer
	if namespaceIn(service).Exists() {
		all = append(all, export.NewSeverer(service))
	}
	dirs, _ := filepath.Glob(filepath.Join(DirOf(s.dataDir), servers, "*")) // the pattern is valid
	for _, dir := range append(dirs, s.dataDir) {
		server, _ := s.shared.LoadOrStore(dir, export.NewSeverer(dir))
		all = append(all, server.(*export.Severer))
	}
	results := make(chan error, len(all))
	for _, server := range all {
		go func() {
			results <- server.Sever(ctx, func(e export.Export) bool {
				// An adopted share keeps its original mountpoint.
				return path.Base(e.Mountpoint) == replica || e.Source == dataset
			})
		}()
	}
	for range all {
		err = errors.Join(err, <-results)
	}
	return err
}
