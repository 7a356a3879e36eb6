// Package e2e tests the real program as a user runs it: separate processes on loopback, real data,
// kill -9. It takes minutes; run it with make suite-e2e.
package e2e
