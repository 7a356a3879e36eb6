package protostrings

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Mend replaces each string in m, and in the messages within it, by the result of fix. It leaves maps alone.
func Mend(m proto.Message, fix func(field protoreflect.FieldDescriptor, text string) string) {
	mended := func(field protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
		switch field.Kind() {
		case protoreflect.StringKind:
			return protoreflect.ValueOfString(fix(field, v.String()))
		case protoreflect.MessageKind:
			Mend(v.Message().Interface(), fix)
		}
		return v
	}
	m.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.IsMap():
		case field.IsList():
			for i := range v.List().Len() {
				v.List().Set(i, mended(field, v.List().Get(i)))
			}
		default:
			m.ProtoReflect().Set(field, mended(field, v))
		}
		return true
	})
}
