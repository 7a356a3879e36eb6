// Package cli is the command line's grammar and the client of the API, with Manila's nouns and verbs.
//
// It parses arguments, resolves names to ids, waits for background work, prints records and reports
// errors. The commands that work only on the local machine are in package local, and the search for
// lost files is in package past; cli adds them to the grammar.
//
// Run takes its arguments, environment and streams as parameters, so that tests can
// run the real program in-process.
//
// Results go to stdout and everything else to stderr. The output of -o json is stable. An error
// message names the rule that was violated and the next step.
package cli
