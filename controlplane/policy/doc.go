// Package policy decides which people may take which action, by rules that an operator
// can write down in a policy.yaml, in the spirit of OpenStack's.
//
// It only parses text and evaluates rules. Its caller defines the actions and authenticates the
// subjects.
//
// It may import a YAML parser that keeps line numbers, nothing of tarn.
//
// It guarantees that an action is denied unless a rule allows it. A file with an unknown action, rule,
// role or key is refused as a whole, with the line number. No file can grant an action to a role
// outside the action's ceiling.
package policy
