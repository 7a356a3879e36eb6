// Package apitest runs the API of one control-plane node for tests, with a real state machine and
// real TLS on loopback, but without Raft, gossip or agents. The tests of api and manila use it.
package apitest
