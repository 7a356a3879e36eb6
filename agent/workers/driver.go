package workers

import (
	"context"

	"tarn/agent/replicate"
	tarnv1 "tarn/proto/tarn/v1"
)

// Factory creates workers, and is notified of their failures and their end.
type Factory interface {
	// Make builds the driver of an assignment; it starts nothing.
	Make(*tarnv1.Assignment) (Driver, error)
	Refused(*tarnv1.Assignment, error) // Make has failed
	Failed()                           // a worker has stopped unexpectedly
	Left(*tarnv1.Assignment)           // the assignment was removed, and its worker has stopped
}

// Driver runs a replica: its worker alone, a mirror.Replica around the worker, or a lender, which has no worker.
type Driver interface {
	Run(context.Context) error
	Assign(*tarnv1.Assignment)
	Report() *tarnv1.ReplicaReport
	Worker() *replicate.Worker
}

// plainDriver drives a replica by its worker alone.
type plainDriver struct{ *worker }

// Plain returns the driver of a replica that needs only its worker.
func Plain(w *replicate.Worker) Driver { return plainDriver{w} }

type worker = replicate.Worker

// Worker implements Driver.
func (d plainDriver) Worker() *replicate.Worker { return d.worker }
