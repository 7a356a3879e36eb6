// Package identity is the cluster's own certificate authority and the only
// place that turns a certificate into a name.
//
// It hides x509 and TLS configuration: how a peer is identified (by one SPIFFE URI), how a certificate
// is issued, how files are stored and reloaded after a change, and how a node that has only a join
// token verifies that it talks to the right cluster.
//
// Other programs may import it: see docs/reference/compatibility.md. It needs only the standard
// library, internal/durable and github.com/google/uuid.
//
// It promises TLS 1.3, a verified chain to the cluster CA on every connection,
// and refusal of anything that is not exactly one well-formed identity.
package identity
