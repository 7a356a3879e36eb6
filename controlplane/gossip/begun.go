package gossip

import (
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

// Begun records who started a key rotation, and when. It is sent with the keys, so that any leader can
// show it. It is informational, and ignored when key rings are compared. The zero value means unknown.
type Begun struct {
	By string    // as in audit records: one line of at most 255 bytes
	At time.Time // UTC, whole seconds
}

// begunHeader starts the line of a key file that holds a Begun.
const begunHeader = "# tarn rotation begun "

const maxBegunBy = 255

// BegunBy returns a Begun for the given user and time. It reduces by to one line of at most maxBegunBy
// printable bytes, and returns the zero value if by is empty or at is invalid.
func BegunBy(by string, at time.Time) Begun {
	line := strings.Join(strings.FieldsFunc(strings.ToValidUTF8(by, ""), func(r rune) bool { return !unicode.IsPrint(r) || r == ' ' }), " ")
	for len(line) > maxBegunBy {
		_, last := utf8.DecodeLastRuneInString(line)
		line = strings.TrimSpace(line[:len(line)-last])
	}
	at = at.UTC().Truncate(time.Second)
	if line == "" || at.IsZero() || at.Year() < 1 || at.Year() > 9999 {
		return Begun{}
	}
	return Begun{By: line, At: at}
}

// parseBegun parses the part of a line after begunHeader. It returns the zero value for malformed
// text.
func parseBegun(text string) Begun {
	when, by, _ := strings.Cut(text, " ")
	at, err := time.Parse(time.RFC3339, when)
	if err != nil {
		return Begun{}
	}
	return BegunBy(by, at)
}

func (b Begun) text() string {
	if b.By == "" {
		return ""
	}
	return begunHeader + b.At.Format(time.RFC3339) + " " + b.By + "\n"
}

// Message returns both fields for a protobuf message. The time is nil for the zero Begun.
func (b Begun) Message() (by string, at *timestamppb.Timestamp) {
	if b.By == "" {
		return "", nil
	}
	return b.By, timestamppb.New(b.At)
}

func begunOf(m *tarnv1.GossipKeyring) Begun {
	if m.GetBegunAt() == nil || m.GetBegunAt().CheckValid() != nil {
		return Begun{}
	}
	return BegunBy(m.GetBegunBy(), m.GetBegunAt().AsTime())
}
