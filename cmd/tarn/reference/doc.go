// Package reference renders the grammar of the command line as documentation: the Markdown page
// docs/reference/commands.md and the man pages.
//
// It reads a kong model and imports no other package of tarn. Hidden commands and flags are left
// out. The output depends only on the arguments, so builds are reproducible.
package reference
