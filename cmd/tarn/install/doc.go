// Package install knows a machine that has tarn's package: its files, users and units. It writes
// them for `tarn setup` and checks them for `tarn doctor`. It calls no control plane.
package install
