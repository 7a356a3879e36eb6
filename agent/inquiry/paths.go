package inquiry

import (
	"context"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// longestPath is PATH_MAX.
const longestPath = 4096

// findPaths names the files of an active replica that a comparison has found different.
func (e *Examiner) findPaths(ctx context.Context, q *tarnv1.PathsQuestion) (*tarnv1.PathsAnswer, error) {
	worker, err := e.worker(q.GetReplicaId())
	if err != nil {
		return nil, err
	}
	paths, err := e.Storage.Paths(ctx, worker.Dataset(), q.GetObjects())
	for i, p := range paths {
		paths[i] = strings.ToValidUTF8(p[:min(len(p), longestPath)], "?")
	}
	return &tarnv1.PathsAnswer{Paths: paths}, err
}
