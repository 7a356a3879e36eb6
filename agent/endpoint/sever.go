package endpoint

import (
	"context"
	"errors"
	"fmt"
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

// Sever disconnects the replica's service address, and unexports its dataset from every server. Disconnecting can take
// seconds on a busy host, so only the address's own server waits for it.
func (s *Severer) Sever(ctx context.Context, replica, dataset string) error {
	wanted := func(e export.Export) bool { // an adopted share keeps its original mountpoint
		return path.Base(e.Mountpoint) == replica || e.Source == dataset
	}
	dirs, _ := filepath.Glob(filepath.Join(DirOf(s.dataDir), servers, "*")) // the pattern is valid
	dirs = append(dirs, s.dataDir)
	results := make(chan error, len(dirs))
	for _, dir := range dirs {
		server, _ := s.shared.LoadOrStore(dir, export.NewSeverer(dir))
		go func() { results <- server.(*export.Severer).Sever(ctx, wanted) }()
	}
	service := filepath.Join(DirOf(s.dataDir), addresses, replica)
	err := disconnectInTime(ctx, service)
	if namespaceIn(service).Exists() {
		err = errors.Join(err, export.NewSeverer(service).Sever(ctx, wanted))
	}
	for range dirs {
		err = errors.Join(err, <-results)
	}
	return err
}

// disconnectInTime returns when ctx ends at the latest. If the address is disconnected after its lease has returned,
// Host.Renew finds it broken.
func disconnectInTime(ctx context.Context, service string) error {
	done := make(chan error, 1)
	go func() { done <- namespaceIn(service).Disconnect() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("disconnect the service address: %w", ctx.Err())
	}
}
