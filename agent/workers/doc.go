// Package workers keeps one worker running for each replica that is assigned to a host.
//
// A Set has the assignments and their workers, and is read by the other parts of the daemon. Only its Supervisor
// changes it. The Supervisor gets the workers from a Factory, and so knows nothing of leases, exports or pools.
//
// Two workers of one replica never run at once, and a worker that is slow to stop holds up no other replica.
package workers
