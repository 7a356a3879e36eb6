// Package dev runs a whole cluster as separate processes on loopback addresses,
// from one state directory.
//
// It hides certificates, keys, ports, configuration files, process ids and logs. Callers see named
// nodes that they can start, stop, kill and inspect.
//
// It may import the configuration types of the daemons and the cluster's identity.
//
// It promises to signal only processes that it started (process id and start time
// must both match), to lose no data over a restart, and never to restart a node
// by itself.
package dev
