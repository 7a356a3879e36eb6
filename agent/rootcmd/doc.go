// Package rootcmd has the work of the commands that root runs on a storage host, such as `tarn mark` and
// `tarn setup --leave`. They act on the pools and on root's records directly, and need no running agent.
package rootcmd
