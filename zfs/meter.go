package zfs

import (
	"context"
	"time"
)

// Meter is told of each operation of an engine that has ended. The names of the operations are the
// label op of tarn_zfs_commands_total. A Meter must not block. Nil measures nothing.
type Meter func(op string, took time.Duration, err error)

type metered struct{}

// Time begins an operation, and returns what ends it. It marks ctx, so that the operations which
// are a part of this one do not count.
//
//	defer meter.Time(&ctx, "create", &err)()
func (m Meter) Time(ctx *context.Context, op string, err *error) (end func()) {
	if m == nil || (*ctx).Value(metered{}) != nil {
		return func() {}
	}
	*ctx = context.WithValue(*ctx, metered{}, true)
	begun := time.Now()
	return func() { m(op, time.Since(begun), *err) }
}
