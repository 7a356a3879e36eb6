// Package scale measures the control plane of a large cluster: make bench-scale. The nodes are real processes. The
// agents are simulated in one process, and have neither storage nor gossip.
package scale
