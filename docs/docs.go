// Package docs carries the pages of the manual that the program itself shows.
package docs

import _ "embed"

// Operations is operations.md: what to do when an alert fires.
//
//go:embed operate/operations.md
var Operations string
