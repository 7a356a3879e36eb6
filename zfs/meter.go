package zfs

import "time"

// Meter is told of each operation of an engine that has ended. The names of the operations are the
// label op of tarn_zfs_commands_total. A Meter must not block. Nil measures nothing.
type Meter func(op string, took time.Duration, err error)

// Time begins an operation, and returns what ends it:
//
//	defer meter.Time("create", &err)()
func (m Meter) Time(op string, err *error) (end func()) {
	if m == nil {
		return func() {}
	}
	begun := time.Now()
	return func() { m(op, time.Since(begun), *err) }
}
