// Package identityv3 serves the part of OpenStack's Identity API, version 3, that Manila's clients use
// to log in. A site that runs Keystone does not need it.
//
// A user's tarn token serves both as the password and as the token that a login returns. The package
// is stateless: it calls the services of tarn.v1 to find a token's owner.
package identityv3
