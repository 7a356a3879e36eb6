package cli

import (
	tarnv1 "tarn/proto/tarn/v1"
)

// servedWord returns a short answer, for lists, to whether clients can reach a share.
func servedWord(s *tarnv1.Serving) string {
	switch s.GetState() {
	case tarnv1.ServingState_SERVING_STATE_SERVED:
		return "yes"
	case tarnv1.ServingState_SERVING_STATE_CHANGING:
		return "changing"
	case tarnv1.ServingState_SERVING_STATE_NOT_SERVED:
		return "no: " + enumText(s.GetCause())
	}
	return "unknown"
}

// servedText is like servedWord, but adds the reason and since when the share has not been served.
func servedText(share *tarnv1.Share) string {
	s := share.GetServing()
	text := servedWord(s)
	if s.GetState() == tarnv1.ServingState_SERVING_STATE_NOT_SERVED {
		text = "no"
		if s.GetSince() != nil {
			text += ", since " + stampText(s.GetSince())
		}
	}
	if s.GetReason() != "" {
		text += ": " + s.GetReason()
	}
	return text
}
