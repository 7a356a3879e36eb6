package gate

import (
	"fmt"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// strictJSON is a JSON codec that, unlike Connect's, rejects unknown fields. A caller who writes
// "size" for "size_gib" gets an error instead of having the field ignored.
type strictJSON struct{ name string }

// Strict returns an option that rejects unknown JSON fields. Use it only for methods that people call:
// machines are upgraded one by one, so an older node must accept a newer node's fields.
func Strict() connect.HandlerOption {
	return connect.WithHandlerOptions(
		connect.WithCodec(strictJSON{"json"}),
		connect.WithCodec(strictJSON{"json; charset=utf-8"}),
	)
}

// Name implements connect.Codec.
func (c strictJSON) Name() string { return c.name }

// Marshal implements connect.Codec.
func (c strictJSON) Marshal(msg any) ([]byte, error) {
	m, ok := msg.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("encode %T: not a protobuf message", msg)
	}
	return protojson.Marshal(m)
}

// Unmarshal implements connect.Codec.
func (c strictJSON) Unmarshal(data []byte, msg any) error {
	m, ok := msg.(proto.Message)
	if !ok {
		return fmt.Errorf("decode %T: not a protobuf message", msg)
	}
	if len(data) == 0 {
		return fmt.Errorf("no JSON: send at least {}")
	}
	return protojson.Unmarshal(data, m)
}
