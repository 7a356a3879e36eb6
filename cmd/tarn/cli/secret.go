package cli

import (
	"fmt"

	"tarn/controlplane/identity"
)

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
