// Package notify reports a daemon's readiness, liveness and shutdown to a service manager. It
// implements sd_notify(3): one datagram of KEY=VALUE lines to the socket that the manager names in the
// environment. Without such a socket it does nothing.
//
// It imports the standard library only. The caller supplies the liveness check.
package notify
