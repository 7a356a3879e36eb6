package gate

import (
	"context"
	"runtime"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

// reportQueue is the interceptor that lets whole reports use at most half of the cores. A new leader gets one from every
// host, while it has to renew their leases. No other call waits here.
type reportQueue struct {
	UnaryOnly
	turns chan struct{}
}

func newReportQueue() reportQueue {
	return reportQueue{turns: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))}
}

// WrapUnary implements connect.Interceptor.
func (q reportQueue) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if report, _ := req.Any().(*tarnv1.ReportRequest); report.GetFull() {
			select {
			case q.turns <- struct{}{}:
				defer func() { <-q.turns }()
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		return next(ctx, req)
	}
}
