// Package gluster mirrors writable shares with GlusterFS, without its daemon glusterd.
package gluster
