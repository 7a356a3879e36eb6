package display

import tarnv1 "tarn/proto/tarn/v1"

// Scrub says when a replica's pool was last found readable, and whether it has errors now. It is "" if that is unknown.
func Scrub(r *tarnv1.Replica) string {
	if r.GetIntegrity() == nil {
		return ""
	}
	text := "none is known"
	if at := r.GetIntegrity().GetCleanScrubAt(); at != nil {
		text = Stamp(at)
	}
	if r.GetIntegrity().GetDataErrors() == tarnv1.DataErrors_DATA_ERRORS_UNNAMED {
		text += "; the pool cannot read some data, which may be this replica's"
	}
	return text
}
