package notify

import tarnv1 "tarn/proto/tarn/v1"

var (
	ErrContent = errContent
	Sign       = sign
)

// MessageAbout returns the message with which p is announced.
func MessageAbout(p *tarnv1.Problem) *tarnv1.Notification {
	return changes{began: []*tarnv1.Problem{p}}.message("tarn", "s1")
}

var ErrPartial = errPartial

// Root is the receiver of a cluster that has none.
var Root = root
