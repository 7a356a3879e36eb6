package local

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"tarn/internal/loop"
)

// boundHeap lets a large heap grow by half between two garbage collections, where Go would let it double. A small one
// keeps Go's default, which is faster. It runs until ctx ends, and does nothing if GOGC is set.
func boundHeap(ctx context.Context) {
	const small = 1 << 30
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for os.Getenv("GOGC") == "" && loop.Sleep(ctx, 10*time.Second) == nil {
		metrics.Read(live)
		debug.SetGCPercent(int(max(50, 100*small/max(small, live[0].Value.Uint64()))))
	}
}
