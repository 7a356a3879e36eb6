package conf

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tarn/internal/durable"
)

// RootDir returns the data directory of the process that runs as root.
func (c Config) RootDir() string {
	if c.Helper.Socket != "" {
		return c.Helper.DataDir
	}
	return c.DataDir
}

// HostIDFile, in the data directory, binds the directory to one host id.
const HostIDFile = "host_id"

// RevokedFile, in the data directory, lists the revoked identities that this host knows of.
const RevokedFile = "revoked_identities"

// NodesFile, in the data directory, caches the addresses of all control-plane nodes.
const NodesFile = "control_nodes"

// KnownNodes returns the addresses in Join and in NodesFile. The nodes in Join may all have been replaced.
func (c Config) KnownNodes() []string {
	text, _ := os.ReadFile(filepath.Join(c.DataDir, NodesFile))
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.Join, strings.Fields(string(text))))))
}

// LeavingFile, in the agent's data directory, announces a departure for as long as it is locked. It contains
// TellCluster if the cluster is to end the host's shares.
const LeavingFile, TellCluster = "leaving", "cluster"

// EndpointRecords, in the data directory of the process that runs as root, is endpoint.Config.Records.
const EndpointRecords = "endpoints"

// ViewSocket, in the data directory, answers each connection with the LocalView in JSON. A PauseRequest may follow.
const ViewSocket = "view.sock"

// `tarn mark` runs inside a database's lock or a guest's freeze, so it waits for neither the agent nor the control plane.
// The agent and the command communicate through two files in the agent's data directory.

const (
	// NamesFile has the names of the shares that are active on this host, by id. A group's share stands for its members.
	// For a tree whose root is a container it also has that dataset, by the id and RootSuffix.
	NamesFile  = "names.json"
	RootSuffix = "/"
)

func (c Config) ShareNames() (names map[string]string) {
	_ = durable.LoadJSON(filepath.Join(c.DataDir, NamesFile), durable.Remade, &names) // without it no share has a name
	return names
}

// ClosesBases reports whether the host's accounts are kept away from the replicas below the base. The embedded NFS
// server may be such an account.
func (c Config) ClosesBases() bool {
	return !c.LocalAccess && c.Storage == StorageZFS && c.Export.Server != ExportEmbedded
}
