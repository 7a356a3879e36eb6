//go:build !linux

package client

import "syscall"

// limitAckTime leaves a vanished node to pingTimeout.
func limitAckTime(string, string, syscall.RawConn) error { return nil }
