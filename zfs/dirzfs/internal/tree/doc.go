// Package treediff is the content-addressed form of a directory tree: a root object
// that names a directory, directories cut into segments of entries, files cut into
// chunks. An object's hash covers all below it, so unchanged parts are shared.
//
// The package does no I/O. Decoders are safe on any input. They reject names that could escape the
// tree (slashes, "..", NUL) and non-canonical encodings: each value has exactly one encoding.
package tree
