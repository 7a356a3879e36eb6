// Package scale measures how the cost of tarn grows: with the hosts of a large cluster, and with the datasets of two
// servers. The nodes are real processes. The agents of the large cluster are simulated in one process, without storage.
package scale
