// Package web serves the pages below /ui/. It is a client of the services of tarn.v1 and has no way
// to the state, so the policy and the audit log apply as for any other caller.
//
// There are two ways in. NewNode serves on a control-plane node, where people log in with a user
// token. NewLoopback serves for `tarn ui`, with the credentials of that command.
//
// A page is a function that loads its facts, and a template of the same name. The browser loads the
// page's main element again every few seconds. An action has a preview (GET) and an effect (POST).
//
// The folder static holds unchanged files of the npm packages htmx.org 4.0.2 and uplot 1.6.32.
package web
