// Package fsmtest helps tests that use raftfsm: it builds a View from records, and detects code that changes
// the shared records of a View. It may import raftfsm and its messages.
package fsmtest
