// Package pledges holds only tests: a search of all states of the pledge protocol
// (docs/internals/design/0012-pledges.md). It models the design, and runs no code of the product.
package pledges
