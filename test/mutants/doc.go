// Package mutants plants bugs in the code that decides who writes, what is exported and destroyed, which copy takes
// over and what was lost. Each mutant drops one term of a condition, or one guard. TestMutants reports those that the
// tests of `make test` do not catch.
package mutants
