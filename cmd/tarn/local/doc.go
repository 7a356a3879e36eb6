// Package local has the commands that work on the machine on which they run: setup, doctor and
// restore, the start of the daemons, config check, pki and join, the local cluster of dev and demo,
// and the tools for backup files and for a stopped control-plane node.
//
// Package cli puts the exported command types into the grammar. Commands that also need the cluster
// reach it through the interface API, which cli implements; local does not import cli.
package local
