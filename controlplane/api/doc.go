// Package api has the Connect handlers of tarn.v1. Package gate has admitted each request
// before a handler sees it.
//
// Most handlers read a view of the state, choose a pool if a replica is to be placed, propose one
// command, and return the stored record. Those of evacuations, failbacks and recoveries make a plan,
// and propose several. Responses to callers who are not operators omit the names of hosts, pools and datasets.
//
// If a handler cannot know whether a command was applied, its error says so.
package api
