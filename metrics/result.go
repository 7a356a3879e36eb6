package metrics

// Result returns the metric label for an outcome: "ok" or "failed".
func Result(err error) string {
	if err != nil {
		return "failed"
	}
	return "ok"
}

// CountFence records a fencing action and its outcome.
func (a *Agent) CountFence(action string, err error) {
	a.FenceActions.WithLabelValues(action, Result(err)).Inc()
}
