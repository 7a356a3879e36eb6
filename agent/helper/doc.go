// Package helper is the program that performs privileged operations for an agent that runs as an ordinary user. It runs as
// root. Package privsep has its protocol, and the rules against which it checks each call.
package helper
