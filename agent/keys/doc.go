// Package keys stores the encryption keys of shares in one directory: 32 random bytes in <share>.key,
// readable only by the agent's user.
//
// It creates each key once, durably, and never overwrites, moves or removes one. ZFS reads the file itself; only Give
// returns key material, for the host of a copy. Key files that an operator copies into the directory take effect immediately.
package keys
