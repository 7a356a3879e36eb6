// Package manila serves OpenStack Manila's REST API, version 2, by calling the services of tarn.v1 in
// the same process. It only translates requests, records and errors; the services check permissions
// and preconditions.
//
// Each resource has a file with its routes, its JSON views and its actions.
package manila
