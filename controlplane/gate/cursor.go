package gate

import (
	"cmp"
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
)

// Cursor is a position in a sorted list: the sort key (a number or a text) of the last record
// returned, and that record's id, which makes the position unique. It stays valid when the record is
// deleted.
type Cursor struct {
	Number int64
	Text   string
	ID     string
}

// Compare orders positions by number, text and id.
func (c Cursor) Compare(other Cursor) int {
	return cmp.Or(cmp.Compare(c.Number, other.Number), strings.Compare(c.Text, other.Text), strings.Compare(c.ID, other.ID))
}

// Token returns the position as a page token. It is not encrypted, because it contains only data that
// the list has already shown.
func (c Cursor) Token() string {
	raw := c.ID + "\x00" + strconv.FormatInt(c.Number, 10) + "\x00" + c.Text
	return base64.RawURLEncoding.EncodeToString([]byte(raw))
}

// ParseCursor reads a page token.
func ParseCursor(token string) (Cursor, error) {
	raw, err := base64.RawURLEncoding.Strict().DecodeString(token)
	if err != nil {
		return Cursor{}, err
	}
	id, rest, _ := strings.Cut(string(raw), "\x00")
	number, text, ok := strings.Cut(rest, "\x00")
	n, err := strconv.ParseInt(number, 10, 64)
	if !ok || id == "" || err != nil {
		return Cursor{}, errors.New("no position in page token")
	}
	return Cursor{Number: n, Text: text, ID: id}, nil
}
