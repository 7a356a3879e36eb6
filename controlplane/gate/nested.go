package gate

import (
	"context"
	"errors"
	"net/http"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/inprocess"
)

// Nested returns the transport and options of clients with which a handler calls services, the
// handler behind Gate.Handler. Each such call is authorized, validated and audited as a request of the
// caller in its context. Only the outer request counts towards the rate limit.
func Nested(services http.Handler) (connect.HTTPClient, connect.ClientOption) {
	return nested{services}, connect.WithClientOptions(
		connect.WithAcceptCompression("gzip", nil, nil), connect.WithInterceptors(connect.UnaryInterceptorFunc(keepRetryHeaders)))
}

type nested struct{ services http.Handler }

// Do implements connect.HTTPClient.
func (n nested) Do(req *http.Request) (*http.Response, error) {
	who := From(req.Context())
	who.nested = true
	// A repeated outer request takes other steps, so its idempotency key must not number them.
	req = req.WithContext(context.WithValue(withCaller(req.Context(), who), requestKeyKey{}, nil))
	req.Header.Set(projectHeader, who.Project)
	req.Header.Set(requestIDHeader, who.RequestID)
	req.Header.Set(reasonHeader, who.Reason)
	return inprocess.Do(n.services, req, req), nil
}

// keepRetryHeaders turns the error of a nested call into one of the outer handler, because Connect
// does not send the headers of an error that it has received.
func keepRetryHeaders(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		res, err := next(ctx, req)
		got, ok := errors.AsType[*connect.Error](err)
		if !ok {
			return res, err
		}
		own := connect.NewError(got.Code(), errors.New(got.Message()))
		for _, detail := range got.Details() {
			own.AddDetail(detail)
		}
		for _, name := range []string{LeaderHeader, client.RetryAfterHeader} {
			if value := got.Meta().Get(name); value != "" {
				own.Meta().Set(name, value)
			}
		}
		return nil, own
	}
}
