// Package extraspec defines the extra specs of share types and shares: their keys, the syntax of
// their values and their defaults. It imports proto/tarn/v1 only, and is free of side effects.
//
// Parse and Validate check a whole set of specs when a request arrives. Accessors such as
// RateLimit and Squash read one spec of a stored share, and cannot fail.
//
// raftfsm uses the keys only. Parsing may change between releases, whereas the outcome of a logged
// command must not.
package extraspec
