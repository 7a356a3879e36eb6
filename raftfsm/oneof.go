package raftfsm

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// oneofValue returns the name and the value of the field that is set in a oneof of m, or "" and nil.
func oneofValue(m proto.Message, oneof protoreflect.Name) (string, proto.Message) {
	r := m.ProtoReflect()
	field := r.WhichOneof(r.Descriptor().Oneofs().ByName(oneof))
	if field == nil {
		return "", nil
	}
	return string(field.Name()), r.Get(field).Message().Interface()
}

// recordOf returns the record in a SnapshotRecord or KeptOutcome; nil if there is none.
func recordOf(container proto.Message) proto.Message {
	_, record := oneofValue(container, "record")
	return record
}

// putRecord sets the field of a SnapshotRecord or KeptOutcome that has the type of record. It does
// nothing for a nil record or a type without a field. Records are immutable, so it makes no copy.
func putRecord(container, record proto.Message) {
	if record == nil {
		return
	}
	c, r := container.ProtoReflect(), record.ProtoReflect()
	fields := c.Descriptor().Oneofs().ByName("record").Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); field.Message() == r.Descriptor() {
			c.Set(field, protoreflect.ValueOfMessage(r))
			return
		}
	}
}
