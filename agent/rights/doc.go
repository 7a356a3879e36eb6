// Package rights decides which replicas this host may write.
//
// A Holder derives the wanted rights from the assignments, and has package lease renew and enforce them. It saves them
// for the next agent, asks copies for pledges and gives this host's own, and ends the rights of a host that the control
// plane has refused.
//
// A saved lease is resumed at most once. No right outlasts a boot if another host at home may have a copy of its data.
//
// Two pure functions have the rules: admission.next and savedFacts.worth. docs/operate/fencing.md has their tables.
package rights
