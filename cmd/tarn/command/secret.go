package command

import (
	"fmt"
	"io"
	"os"
	"strings"

	"tarn/controlplane/identity"
)

// maxSecret is the most that ReadSecret reads, in bytes.
const maxSecret = 4096

// ReadSecret reads a token from a file, or from stdin if path is "-". Tokens are read this way because
// every user of the machine can see a process's arguments.
func (a *App) ReadSecret(path string) (string, error) {
	in := a.Stdin
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", Usage("read token: %w", err)
		}
		defer f.Close()
		a.WarnLoose(path)
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, maxSecret))
	if err != nil {
		return "", fmt.Errorf("read token: %w", err)
	}
	return strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff")), nil
}

// WarnLoose prints a warning for each of the secret files whose permissions are too wide.
func (a *App) WarnLoose(paths ...string) {
	for _, text := range identity.Loose(paths...) {
		a.Warn(text)
	}
}

// Warn prints a warning to stderr, once for each distinct text. It is safe for concurrent use.
func (a *App) Warn(text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.warned[text] {
		a.warned[text] = true
		fmt.Fprintln(a.Stderr, "tarn: warning:", Printable(text))
	}
}
