package gate

import (
	"context"
	"crypto/sha256"
	"errors"
	"sync/atomic"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	raftv1 "tarn/proto/tarn/raft/v1"
)

// A caller can send an idempotency key, a UUID of its choice, with a request. It may then repeat the
// request for as long as the state remembers the key. The request is executed once, and every
// repetition gets the first response, even from another leader. If a request takes several commands,
// they are numbered, so that a repetition takes the same steps.

const (
	keyHeader       = client.KeyHeader
	keepsKeysHeader = client.KeepsKeysHeader
)

// requestKey is the idempotency key of a running request, with the count of its commands so far.
type requestKey struct {
	key    string
	digest []byte
	steps  atomic.Uint32
}

type requestKeyKey struct{}

// NextKey returns the key of the request's next command; nil if the request has no key.
func NextKey(ctx context.Context) *raftv1.RequestKey {
	k, ok := ctx.Value(requestKeyKey{}).(*requestKey)
	if !ok {
		return nil
	}
	return &raftv1.RequestKey{Key: k.key, Digest: k.digest, Step: k.steps.Add(1) - 1}
}

// keying is the interceptor that puts a request's idempotency key and digest into the context. It
// computes the digest before the handler can modify the message.
type keying struct{ UnaryOnly }

// WrapUnary implements connect.Interceptor.
func (keying) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		given := req.Header().Get(keyHeader)
		if given == "" {
			return next(ctx, req)
		}
		id, err := uuid.Parse(given)
		if err != nil {
			return nil, Invalid(keyHeader, "is a UUID, a new one for each request")
		}
		msg, ok := req.Any().(proto.Message)
		if !ok {
			return nil, errors.New("request is not a protobuf message")
		}
		body, err := proto.MarshalOptions{Deterministic: true}.Marshal(msg)
		if err != nil {
			return nil, err
		}
		h := sha256.New()
		for _, part := range []string{req.Spec().Procedure, From(ctx).Project} {
			h.Write([]byte(part))
			h.Write([]byte{0})
		}
		h.Write(body)
		return next(context.WithValue(ctx, requestKeyKey{}, &requestKey{key: id.String(), digest: h.Sum(nil)}), req)
	}
}
