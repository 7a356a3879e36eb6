// Package mutants plants bugs in the code that decides on writers, exports, destruction, the choice of a copy and
// losses. Each mutant drops one term of a condition, or one guard. TestMutants reports those that the
// tests of `make test` do not catch.
package mutants
