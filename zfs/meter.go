package zfs

import (
	"context"
	"time"
)

// Meter is called after each operation of an engine. op is the label op of tarn_zfs_commands_total. A
// Meter must not block. A nil Meter measures nothing.
type Meter func(op string, took time.Duration, err error)

type metered struct{}

// Time starts timing an operation and returns the function that reports it. It marks ctx, so that
// nested operations are not counted.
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
