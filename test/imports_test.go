package test

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// arrows is the package map: what each package may import of tarn. An entry
// covers the packages below it unless they have their own.
var arrows = map[string][]string{
	// controlplane/backup, controlplane/audit: saved states and audit files are read without a cluster.
	"cmd/tarn": {"cmd/tarn", "controlplane", "controlplane/audit", "controlplane/backup", "controlplane/client", "controlplane/identity", "controlplane/notify", "controlplane/problem", "controlplane/refs", "controlplane/schedule", "controlplane/workflow",
		"controlplane/recovery", "controlplane/web", "agent", "agent/conf", "agent/deadman", "agent/helper", "agent/hostparts", "agent/rootcmd",
		"agent/naming", "agent/netns", "agent/properties", "agent/offsite", "agent/stream", "zfs", "zfs/dirzfs", "metrics", "docs", "proto/tarn/v1"},
	"docs":                 {},
	"controlplane/discard": {"raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane/pair":    {"controlplane/consensus", "proto/tarn/v1"},
	"controlplane/notify":  {"raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane": {"controlplane/notify", "controlplane/api", "controlplane/problem", "controlplane/pair", "controlplane/discard", "controlplane/keystone", "controlplane/gate", "controlplane/audit", "controlplane/backup", "controlplane/policy", "controlplane/client", "controlplane/consensus", "controlplane/identity", "controlplane/observe",
		"controlplane/reconcile", "controlplane/assignment", "controlplane/schedule", "controlplane/stonith",
		"raftfsm", "controlplane/gossip", "controlplane/gossip/control", "metrics", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane/gate": {"controlplane/audit", "controlplane/keystone", "controlplane/client", "controlplane/consensus", "controlplane/identity", "controlplane/policy", "controlplane/schedule",
		"raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane/api": {"controlplane/gate", "controlplane/notify", "controlplane/problem", "controlplane/audit", "controlplane/backup", "controlplane/consensus", "controlplane/identity", "controlplane/observe", "controlplane/assignment",
		"controlplane/reconcile", "controlplane/schedule", "controlplane/client", "controlplane/policy", "controlplane/identityv3", "controlplane/manila", "controlplane/web", "controlplane/workflow", "controlplane/recovery", "raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane/recovery": {"controlplane/assignment", "controlplane/gate", "controlplane/observe", "raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane/api/apitest": {"controlplane/api", "controlplane/audit", "controlplane/client", "controlplane/consensus", "controlplane/gate", "controlplane/identity", "controlplane/observe",
		"controlplane/policy", "controlplane/reconcile", "raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane/identityv3": {"controlplane/policy", "proto/tarn/v1"}, // a client of the services: it has no way to the state
	"controlplane/manila":     {"controlplane/client", "proto/tarn/v1"}, // a client of the services: it has no way to the state
	"controlplane/workflow":   {"controlplane/client", "proto/tarn/v1"}, // a client of the services: it has no way to the state
	"controlplane/refs":       {"controlplane/client", "proto/tarn/v1"},
	"controlplane/web":        {"controlplane/client", "controlplane/problem", "controlplane/refs", "proto/tarn/v1"}, // a client of the services: it has no way to the state
	"controlplane/keystone":   {},                                                                                    // it asks another service, and knows nothing of this one
	"controlplane/policy":     {},
	"controlplane/problem":    {"controlplane/assignment", "controlplane/gate", "controlplane/observe", "controlplane/policy", "controlplane/reconcile", "controlplane/schedule", "raftfsm", "proto/tarn/v1"},
	"controlplane/audit":      {"raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane/assignment": {"raftfsm", "proto/tarn/v1", "controlplane/schedule"},
	"controlplane/backup":     {"raftfsm", "proto/tarn/v1"},
	"controlplane/client":     {"proto/tarn/v1"},
	"controlplane/consensus":  {"raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1", "controlplane/identity"},
	"controlplane/identity":   {},
	"controlplane/observe":    {"proto/tarn/v1"},
	"controlplane/reconcile": {"controlplane/schedule", "controlplane/observe", "controlplane/assignment", "controlplane/consensus",
		"raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"controlplane/schedule": {"proto/tarn/v1"},
	"controlplane/stonith":  {}, // starts other people's programs: it is to know nothing else
	"raftfsm":               {"proto/tarn/v1", "proto/tarn/raft/v1"},
	"raftfsm/fsmtest":       {"raftfsm", "proto/tarn/v1", "proto/tarn/raft/v1"},
	"internal":              {}, // what every package may use: it knows nothing of tarn
	"internal/asof":         {"proto/tarn/v1"},
	"internal/sysdisk":      {"internal/display", "internal/durable", "proto/tarn/v1"},
	"internal/cause":        {"proto/tarn/v1"},
	"internal/compared":     {"proto/tarn/v1"},
	"internal/display":      {"internal/compared", "proto/tarn/v1"},
	"internal/condition":    {"internal/display", "internal/extraspec", "proto/tarn/v1"},
	"internal/reserved":     {"internal/display", "proto/tarn/v1"},
	"internal/promotion":    {"proto/tarn/v1"},
	"internal/release":      {"proto/tarn/v1"},
	"internal/extraspec":    {"proto/tarn/v1"},
	// The four programs of a storage host. None imports another.
	"agent/deadman": {
		"agent/binds", "agent/conf", "agent/deadman/wire", "agent/endpoint", "agent/gluster", "agent/hostparts", "agent/inplace",
		"agent/inventory", "agent/naming", "agent/treediff", "agent/units", "proto/tarn/v1", "zfs", "zfs/dirzfs",
	},
	"agent/helper": {
		"agent/conf", "agent/deadman/wire", "agent/export", "agent/hostparts", "agent/mirror", "agent/privsep",
		"agent/units",
	},
	"agent/rootcmd": {
		"agent/binds", "agent/conf", "agent/datasethome", "agent/export", "agent/hostparts", "agent/inplace", "agent/inventory",
		"agent/naming", "agent/offsite", "agent/retention", "proto/tarn/v1", "zfs",
	},
	"agent": {
		"agent/barrier", "agent/assignments", "agent/cadence", "agent/cloneguard", "agent/conf", "agent/datasethome",
		"agent/divergent", "agent/endpoint", "agent/export", "agent/foreign", "agent/hostparts", "agent/inplace",
		"agent/inquiry", "agent/inventory", "agent/keys", "agent/lease", "agent/mirror", "agent/offsite",
		"agent/pools", "agent/privsep", "agent/replicate", "agent/retention", "agent/rights", "agent/ring",
		"agent/stream", "agent/treewatch", "agent/verify", "agent/workers", "controlplane/client", "controlplane/identity",
		"metrics", "proto/tarn/v1", "zfs",
	},
	// Parts of the daemon.
	"agent/workers/workerstest": {"proto/tarn/v1"},
	"agent/workers": {
		"agent/assignments", "agent/conf", "agent/datasethome", "agent/inventory", "agent/properties",
		"agent/replicate", "agent/stream", "proto/tarn/v1", "zfs",
	},
	"agent/cloneguard": {},
	"agent/foreign":    {"agent/binds", "agent/export", "agent/inventory", "proto/tarn/v1", "zfs"},
	"agent/ring": {
		"agent/hostparts", "controlplane/gossip", "controlplane/identity", "metrics", "proto/tarn/v1",
	},
	"agent/treewatch": {
		"agent/conf", "agent/datasethome", "agent/export", "agent/foreign", "agent/hostparts", "agent/inplace",
		"agent/inventory", "agent/naming", "agent/properties", "agent/replicate", "agent/treediff", "agent/workers",
		"proto/tarn/v1", "zfs",
	},
	"agent/inquiry": {
		"agent/barrier", "agent/adoption", "agent/conf", "agent/datasethome", "agent/divergent", "agent/foreign", "agent/hostparts",
		"agent/inplace", "agent/inventory", "agent/offsite", "agent/privsep", "agent/replicate", "agent/stream",
		"agent/treediff", "agent/workers", "proto/tarn/v1", "zfs",
	},
	"agent/assignments": {"proto/tarn/v1"},
	"agent/rights": {
		"agent/assignments", "agent/conf", "agent/deadman/wire", "agent/inventory", "agent/lease", "agent/netns",
		"agent/privsep", "agent/replicate", "agent/stream", "agent/treediff", "agent/workers", "controlplane/client",
		"metrics", "proto/tarn/v1",
	},
	// Below all four.
	"agent/conf": {"agent/deadman/wire", "proto/tarn/v1", "zfs"},
	"agent/hostparts": {
		"agent/barrier", "agent/cadence", "agent/conf", "agent/datasethome", "agent/endpoint", "agent/export", "agent/gluster",
		"agent/inplace", "agent/inventory", "agent/mirror", "agent/pools", "agent/privsep", "agent/replicate",
		"agent/retention", "agent/stream", "agent/units", "controlplane/client", "controlplane/identity",
		"proto/tarn/v1", "zfs", "zfs/dirzfs",
	},
	"agent/export":                {"agent/export/nfs3", "agent/netns", "proto/tarn/v1", "zfs"},
	"agent/endpoint":              {"agent/export", "agent/netns", "proto/tarn/v1"},
	"agent/mirror":                {"agent/replicate", "proto/tarn/v1", "zfs"},
	"agent/netns":                 {},
	"agent/gluster":               {"agent/endpoint", "agent/export", "agent/mirror", "agent/netns", "proto/tarn/v1"},
	"agent/export/nfs3":           {},
	"controlplane/gossip":         {"proto/tarn/v1"}, // agents are in the ring, too
	"controlplane/gossip/control": {"controlplane/gossip", "controlplane/consensus", "controlplane/observe", "raftfsm", "proto/tarn/v1"},
	"agent/keys":                  {}, // names of files, for the storage to read: nobody is to see their content
	"agent/lease":                 {"agent/deadman/wire", "proto/tarn/v1"},
	"agent/deadman/wire":          {},
	"agent/offsite": {
		"agent/adoption", "agent/datasethome", "agent/inplace", "agent/inventory", "agent/naming", "agent/properties",
		"agent/replicate", "agent/retention", "agent/stream", "proto/tarn/v1", "zfs",
	},
	"agent/datasethome": {"agent/barrier", "agent/inplace", "agent/inventory", "agent/naming", "agent/properties", "zfs"},
	"agent/barrier":     {},
	"agent/inplace":     {"agent/barrier", "agent/binds", "agent/naming", "agent/properties", "zfs"},
	"agent/binds":       {"zfs"},
	"agent/units":       {"zfs"},
	"agent/treediff":    {"agent/inplace", "agent/inventory", "agent/naming", "proto/tarn/v1", "zfs"},
	"agent/pools": {
		"agent/properties", "agent/binds", "agent/datasethome", "agent/inplace", "agent/inventory", "agent/naming", "agent/replicate", "agent/retention",
		"proto/tarn/v1", "zfs",
	},
	"agent/privsep": {
		"agent/binds", "agent/endpoint", "agent/export", "agent/inplace", "agent/mirror", "agent/naming", "agent/units",
		"proto/tarn/v1", "zfs",
	}, // the helper serves exports and starts zfs; nothing decides there
	"agent/cadence":   {"agent/inventory", "agent/naming", "agent/stream", "zfs"},
	"agent/inventory": {"agent/inplace", "agent/naming", "agent/properties", "proto/tarn/v1", "zfs"},
	"agent/adoption": {
		"agent/datasethome", "agent/inplace", "agent/inventory", "agent/naming", "agent/properties", "agent/retention", "proto/tarn/v1",
		"zfs",
	},
	"agent/divergent": {
		"agent/datasethome", "agent/inventory", "agent/naming", "agent/retention", "proto/tarn/v1", "zfs",
	},
	"agent/properties": {"zfs"},
	"agent/naming":     {"zfs"},
	"agent/replicate": {
		"agent/adoption", "agent/barrier", "agent/binds", "agent/cadence", "agent/datasethome", "agent/inplace", "agent/inventory", "agent/keys",
		"agent/naming", "agent/properties", "agent/retention", "agent/stream", "agent/verify", "proto/tarn/v1", "zfs",
	},
	"agent/retention": {"agent/inventory", "agent/naming", "proto/tarn/v1", "zfs"},
	"agent/verify":    {"proto/tarn/v1", "zfs"},
	"agent/stream":    {"agent/naming", "agent/verify", "proto/tarn/v1", "zfs"},
	"metrics":         {},
	"proto":           {"proto"},
	"zfs":             {},
	"zfs/dirzfs":      {"zfs", "zfs/dirzfs"},
	"zfs/zfstest":     {"zfs"},
	"zfs/memzfs":      {"zfs"},
	"test":            {"cmd/tarn", "test", "controlplane", "agent", "zfs", "raftfsm", "proto", "metrics"},
}

// modules lists what outside tarn and the standard library the pure packages may use.
var modules = map[string][]string{
	"raftfsm":               {"github.com/hashicorp/raft", "github.com/google/btree", "google.golang.org/protobuf"},
	"controlplane/schedule": {"github.com/google/btree", "google.golang.org/protobuf"},
	"controlplane/policy":   {"go.yaml.in/yaml/v3"},
	"zfs":                   {"golang.org/x/sys", "github.com/cespare/xxhash/v2"},
	"metrics":               {"github.com/prometheus", "github.com/hashicorp/go-metrics"},
	// Record marking and credentials of RPC are a library's; its NFS messages know ASCII names only.
	"agent/inplace":     {"golang.org/x/sys"},
	"agent/binds":       {"golang.org/x/sys"},
	"agent/export/nfs3": {"github.com/buildbarn/go-xdr", "golang.org/x/sync", "golang.org/x/sys"},
	// Ganesha is told what to serve over D-Bus; an fsid is a UUID.
	"agent/export":          {"google.golang.org/protobuf", "golang.org/x/sync", "golang.org/x/sys", "github.com/godbus/dbus/v5", "github.com/google/uuid"},
	"controlplane/identity": {"github.com/google/uuid"},
	"controlplane/manila":   {"connectrpc.com/connect", "google.golang.org/protobuf"},
}

type listed struct {
	ImportPath string
	Imports    []string
	Standard   bool
}

func packages(t *testing.T) []listed {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-json=ImportPath,Imports,Standard", "tarn/...")
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []listed
	decoder := json.NewDecoder(strings.NewReader(string(out)))
	for {
		var p listed
		err := decoder.Decode(&p)
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			t.Fatalf("decode go list: %v", err)
		}
		all = append(all, p)
	}
}

// longest finds the entry for path or its nearest parent.
func longest[V any](table map[string]V, path string) (string, bool) {
	for p := path; p != ""; {
		if _, ok := table[p]; ok {
			return p, true
		}
		cut := strings.LastIndexByte(p, '/')
		if cut < 0 {
			break
		}
		p = p[:cut]
	}
	return "", false
}

// within tells whether path is one of roots or below one.
func within(path string, roots []string) bool {
	return slices.ContainsFunc(roots, func(root string) bool {
		return path == root || strings.HasPrefix(path, root+"/")
	})
}

// allowed judges one import of a tarn package by another.
func allowed(from, to string) bool {
	entry, ok := longest(arrows, from)
	if !ok {
		return false
	}
	if within(to, []string{"internal"}) {
		return true
	}
	for _, target := range arrows[entry] {
		if to == target {
			return true
		}
		// proto packages come as tarnv1 and tarnv1connect below the folder.
		if strings.HasPrefix(target, "proto") && within(to, []string{target}) {
			return true
		}
		// cmd/tarn, test and an engine are free inside themselves; tests may see all.
		if within(from, []string{target}) && within(to, []string{target}) {
			return true
		}
		if entry == "test" && within(to, []string{target}) {
			return true
		}
	}
	return false
}

func TestImportArrows(t *testing.T) {
	for _, p := range packages(t) {
		from, ours := strings.CutPrefix(p.ImportPath, "tarn/")
		if !ours {
			continue
		}
		for _, imported := range p.Imports {
			to, inside := strings.CutPrefix(imported, "tarn/")
			if inside && !allowed(from, to) {
				t.Errorf("%s must not import %s: not an arrow of the package map", from, to)
			}
			if !inside {
				checkModule(t, from, imported)
			}
		}
	}
}

func checkModule(t *testing.T, from, imported string) {
	t.Helper()
	entry, restricted := longest(modules, from)
	if !restricted || !strings.Contains(strings.SplitN(imported, "/", 2)[0], ".") {
		return
	}
	// A leaf's rule is its own: zfs does not speak for zfs/dirzfs.
	if entry == from && !within(imported, modules[entry]) {
		t.Errorf("%s must not import %s: it may use %v and the standard library", from, imported, modules[entry])
	}
}

func TestArrowsOfTheMapAreJudged(t *testing.T) {
	forbidden := [][2]string{
		{"agent", "controlplane"}, {"agent", "controlplane/api"}, {"controlplane", "zfs"}, {"controlplane", "agent"},
		{"raftfsm", "controlplane/schedule"}, {"zfs", "proto/tarn/v1"}, {"metrics", "raftfsm"}, {"controlplane/schedule", "raftfsm"},
		{"controlplane/client", "controlplane/api"}, {"controlplane/manila", "controlplane/gate"}, {"controlplane/manila", "raftfsm"}, {"agent/stream", "agent/replicate"},
	}
	for _, f := range forbidden {
		if allowed(f[0], f[1]) {
			t.Errorf("%s -> %s is forbidden by the map but would pass", f[0], f[1])
		}
	}
	// The two daemons meet at the control plane's face alone.
	for entry, targets := range arrows {
		for _, to := range targets {
			toAgent := within(to, []string{"agent"}) && within(entry, []string{"controlplane"})
			face := slices.Contains([]string{"controlplane/client", "controlplane/identity", "controlplane/gossip"}, to)
			if toAgent || within(entry, []string{"agent"}) && within(to, []string{"controlplane"}) && !face {
				t.Errorf("%s -> %s: agents know the control plane's client, identity and gossip, and it knows nothing of them", entry, to)
			}
		}
	}
	if !allowed("controlplane/api", "raftfsm") || !allowed("raftfsm", "proto/tarn/raft/v1") || !allowed("agent", "controlplane/client") {
		t.Error("an arrow of the map would be refused")
	}
}

// A reviewer can read the code that runs as root by itself only if no package of a host leads into a program.
func TestNoPackageOfAHostImportsAProgram(t *testing.T) {
	for from := range arrows {
		for _, program := range []string{"agent", "agent/deadman", "agent/helper", "agent/rootcmd"} {
			if within(from, []string{"agent"}) && allowed(from, program) {
				t.Errorf("%s may import %s", from, program)
			}
		}
	}
}
