// Package install manages the files, users and units of a machine that has tarn's package. It writes
// them for `tarn setup` and checks them for `tarn doctor`. It does not call the control plane's API.
package install
