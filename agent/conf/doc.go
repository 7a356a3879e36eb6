// Package conf is the configuration of a storage host, as read from agent.toml. The daemon, the helper, the dead-man and
// root's commands share it, and the names of the files through which they communicate.
package conf
