// Package command holds the parts that all commands of tarn share: the streams and global flags of
// an invocation, exit codes, JSON and YAML output, confirmation prompts and the reading of tokens.
//
// The packages cli and local import it. It imports neither of them, and opens no connection.
package command
