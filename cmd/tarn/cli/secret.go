package cli

import (
	"fmt"
	"io"
	"os"
	"strings"

	"tarn/controlplane/identity"
)

// maxSecret is the most that readSecret reads, in bytes.
const maxSecret = 4096

// readSecret reads a token from a file, or from stdin if path is "-". Tokens are read this way because
// every user of the machine can see a process's arguments.
func (a *app) readSecret(path string) (string, error) {
	in := a.stdin
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", usage("read token: %w", err)
		}
		defer f.Close()
		a.warnLoose(path)
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, maxSecret))
	if err != nil {
		return "", fmt.Errorf("read token: %w", err)
	}
	return strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff")), nil
}

func (a *app) warnLoose(paths ...string) {
	for _, text := range identity.Loose(paths...) {
		a.warn(text)
	}
}

// warn prints a warning to stderr, once for each distinct text. It is safe for concurrent use.
func (a *app) warn(text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.warned[text] {
		a.warned[text] = true
		fmt.Fprintln(a.stderr, "tarn: warning:", printable(text))
	}
}

// secretFlags choose where a new token is written. The cluster returns a token only once.
type secretFlags struct {
	TokenFile string `help:"Write the token to this file, readable only by its owner, instead of to standard output." type:"path" placeholder:"FILE"`
}

// printSecret writes a token to the file of --token-file, or else to stdout.
func (f secretFlags) printSecret(a *app, token string) error {
	if f.TokenFile == "" {
		fmt.Fprintln(a.stdout, token)
		return nil
	}
	return identity.WriteSecret(f.TokenFile, []byte(token+"\n"))
}
