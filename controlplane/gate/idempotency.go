package gate

import (
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"sync/atomic"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/raftfsm"
)

// A caller can send a key with its request: a UUID that it has chosen. It may then repeat the
// request for as long as the state remembers the key. The request is done once, and every
// repetition has the first answer, also from another leader. A request can take several commands.
// They are numbered, so that a repetition takes the same steps.

const (
	keyHeader       = client.KeyHeader
	keepsKeysHeader = client.KeepsKeysHeader
)

// requestKey is the key of a request under way.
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

// keying reads the key of a request before its handler changes the message.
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

// tellKeys says with every answer, also with refusals, that keys are remembered: whoever
// has read that once may repeat what it would not dare to without.
func tellKeys(w http.ResponseWriter, v *raftfsm.View) {
	if v.CommandVersion() >= raftfsm.Version6 {
		w.Header().Set(keepsKeysHeader, "yes")
	}
}
