// Package keystone validates tokens with OpenStack Keystone, and returns their user, project and role.
//
// It caches nothing, and knows nothing of tarn except the names of its roles.
package keystone
