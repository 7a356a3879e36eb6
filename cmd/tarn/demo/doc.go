// Package demo demonstrates tarn on a cluster of real processes, and checks every step on real files.
//
// It runs commands as a user would type them and names the result of each chapter. The full output has
// every command with all that it printed. Its checks use the API and the file system.
//
// It may import cmd/tarn/dev and the packages of an API client.
//
// It promises that Run returns nil only if every check passed.
package demo
