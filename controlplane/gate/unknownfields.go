package gate

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"tarn/controlplane/client"
)

// Lenient returns an option that ignores unknown JSON fields, and names them in a header and in the log. It is for the
// services whose released callers may send such fields.
func Lenient() connect.HandlerOption {
	return connect.WithHandlerOptions(connect.WithCodec(lenientJSON{strictJSON{"json"}}), connect.WithCodec(lenientJSON{strictJSON{"json; charset=utf-8"}}))
}

type lenientJSON struct{ strictJSON }

// A codec sees only the message. So it hands the names to the interceptor as an unknown field with this tag.
var namesTag = protowire.AppendTag(nil, protowire.MaxValidNumber, protowire.BytesType)

// Unmarshal implements connect.Codec.
func (c lenientJSON) Unmarshal(data []byte, msg any) error {
	m, ok := msg.(proto.Message)
	if !ok || len(data) == 0 {
		return c.strictJSON.Unmarshal(data, msg)
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, m); err != nil {
		return err
	}
	if names := unknownNames(data, m.ProtoReflect().Descriptor(), ""); len(names) > 0 {
		m.ProtoReflect().SetUnknown(protowire.AppendString(slices.Clone(namesTag), strings.Join(names, ", ")))
	}
	return nil
}

func unknownNames(data []byte, of protoreflect.MessageDescriptor, prefix string) (names []string) {
	var object map[string]json.RawMessage
	_ = json.Unmarshal(data, &object) // a time or a list is no object, and has no names
	for _, name := range slices.Sorted(maps.Keys(object)) {
		if f := cmp.Or(of.Fields().ByJSONName(name), of.Fields().ByTextName(name)); f == nil {
			names = append(names, prefix+name)
		} else if f.Message() != nil && !f.IsMap() {
			names = append(names, unknownNames(object[name], f.Message(), prefix+name+".")...)
		}
	}
	return names
}

// nameUnknownFields is the interceptor that reports the fields which lenientJSON has ignored.
func (g *Gate) nameUnknownFields(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		msg := req.Any().(proto.Message).ProtoReflect()
		rest, found := bytes.CutPrefix(msg.GetUnknown(), namesTag)
		if !found {
			return next(ctx, req)
		}
		msg.SetUnknown(nil)
		names, _ := protowire.ConsumeString(rest)
		names = fmt.Sprintf("%.256s", names)
		g.Logger.Warn("a request has unknown fields, which are ignored", "procedure", req.Spec().Procedure, "actor", From(ctx).Actor(), "fields", names)
		res, err := next(ctx, req)
		if err == nil {
			res.Header().Set(client.UnknownFieldsHeader, strconv.QuoteToASCII(names))
		} else if _, invalid := errors.AsType[*InvalidError](err); invalid { // the missing field may be the misspelt one
			refusal := ToConnect(err, "")
			refusal.Meta().Set(client.UnknownFieldsHeader, strconv.QuoteToASCII(names))
			return nil, refusal
		}
		return res, err
	}
}
