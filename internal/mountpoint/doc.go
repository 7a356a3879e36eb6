// Package mountpoint guards the directory at which a file system is mounted, for the time when it is not.
// A seal keeps writes out of it, and a cover keeps programs from taking it for empty. Both require root.
package mountpoint
