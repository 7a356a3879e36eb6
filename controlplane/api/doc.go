// Package api has the Connect handlers of tarn.v1. Package gate has admitted each request
// before a handler sees it.
//
// Each handler is thin: it reads a view of the state, chooses a pool if a replica is to be placed,
// proposes one command, and returns the stored record. Responses to callers who are not operators omit
// the names of hosts, pools and datasets.
//
// If a handler cannot know whether a command was applied, its error says so.
package api
