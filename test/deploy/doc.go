// Package deploy builds the Debian package, installs it into a fresh root, runs the commands of its
// systemd units, and checks the units themselves. It has tests only.
package deploy
