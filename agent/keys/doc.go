// Package keys stores the encryption keys of shares in one directory: 32 random bytes in <share>.key,
// readable only by the agent's user.
//
// It creates each key once, durably, and never overwrites, moves or removes one. It returns only file
// names, never key material: ZFS reads the key itself. Key files that an operator copies into the
// directory take effect immediately.
package keys
