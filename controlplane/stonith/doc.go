// Package stonith powers storage hosts off with commands that the operator configures, and reports
// success only after a status command has confirmed it.
//
// It starts processes from argument lists, without a shell and with a minimal environment, and kills
// them with their children at the timeout. It does not decide when to power a host off, and imports
// nothing of tarn.
package stonith
