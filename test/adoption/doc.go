// Package adoption tests adopting real datasets that other tools created and replicated, and releasing
// them again. It has tests only.
package adoption
