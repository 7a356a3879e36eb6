// Package hostpool parses the names of places: HOST, HOST#POOL, and Manila's HOST@BACKEND#POOL.
package hostpool

import "strings"

// Ref is a parsed name. The parts that it leaves out are empty.
type Ref struct{ Host, Backend, Pool string }

// Parse splits a name into its parts. Host names and backends contain neither "@" nor "#".
func Parse(name string) Ref {
	host, pool, _ := strings.Cut(name, "#")
	host, backend, _ := strings.Cut(host, "@")
	return Ref{Host: host, Backend: backend, Pool: pool}
}

// Host returns the host of a name.
func Host(name string) string { return Parse(name).Host }

// Cut returns the host and the pool of a name.
func Cut(name string) (host, pool string) {
	ref := Parse(name)
	return ref.Host, ref.Pool
}
