package demo

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

// The short output has room for this much of a table. test/demo holds the limits of the whole.
const (
	maxColumns = 100
	maxRows    = 2
)

// narrator prints the demo, in short or in full. It is safe for concurrent use.
type narrator struct {
	out  io.Writer
	full bool

	mu       sync.Mutex
	text     strings.Builder // the full output since the last title
	activity string          // the current wait or command
	since    time.Time       // when the activity began
	drawn    bool            // the cursor is on a line of progress
}

// print prints the text that belongs to the narrator's kind of output.
func (n *narrator) print(short, full string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.text.WriteString(full)
	text := short
	if n.full {
		text = full
	}
	if text != "" {
		n.erase()
		fmt.Fprint(n.out, text)
	}
}

// say prints a line in both kinds of output.
func (n *narrator) say(format string, args ...any) {
	line := fmt.Sprintf(format+"\n", args...)
	n.print(line, line)
}

// detail prints a line in the full output only.
func (n *narrator) detail(format string, args ...any) {
	n.print("", fmt.Sprintf(format+"\n", args...))
}

// begin prints the title of a chapter.
func (n *narrator) begin(number int, sentence string, elapsed time.Duration) {
	n.takeChapter()
	title := fmt.Sprintf("\n== %d. %s", number, sentence)
	n.print(title+"\n", fmt.Sprintf("%s  [%.1f s]\n", title, elapsed.Seconds()))
}

// repeatInFull prints the current chapter again, with all that the short output has left out.
func (n *narrator) repeatInFull() {
	n.print("\nThis chapter again, in full:\n"+n.takeChapter(), "")
}

func (n *narrator) takeChapter() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer n.text.Reset()
	return n.text.String()
}

// waitFor names the activity for the line of progress.
func (n *narrator) waitFor(activity string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.activity, n.since = activity, time.Now()
}

// showProgress keeps a line on a terminal that counts the seconds of a long activity, until ctx ends.
func (n *narrator) showProgress(ctx context.Context) {
	for tick := time.Tick(250 * time.Millisecond); ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-tick:
			n.draw()
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.erase()
}

func (n *narrator) draw() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if waited := time.Since(n.since); n.activity != "" && waited >= time.Second {
		// Wrapping is off meanwhile, because only one row can be erased.
		fmt.Fprintf(n.out, "\r\x1b[K\x1b[?7l   %s (%d s)\x1b[?7h", n.activity, waited/time.Second)
		n.drawn = true
	}
}

// erase removes the line of progress. The caller holds mu.
func (n *narrator) erase() {
	if n.drawn {
		fmt.Fprint(n.out, "\r\x1b[K")
		n.drawn = false
	}
}

// excerpt returns as much of a table as the short output has room for.
func excerpt(table string) string {
	var out strings.Builder
	rows := strings.FieldsFunc(table, func(r rune) bool { return r == '\n' })
	for _, row := range rows[:min(len(rows), maxRows)] {
		if letters := []rune(row); len(letters) > maxColumns {
			row = string(letters[:maxColumns-len("...")]) + "..."
		}
		out.WriteString(row + "\n")
	}
	return out.String()
}
