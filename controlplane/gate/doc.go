// Package gate checks every request before a service sees it. It authenticates the caller, applies the
// policy and the rate limit, validates each field, and writes to the audit file. It also translates
// errors into Connect codes, and relays requests to the leader.
//
// It does not depend on the services. A method that is missing from the catalogue of actions is
// refused, and so is a request type without a validation rule.
package gate
