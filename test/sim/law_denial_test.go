package sim

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// denials has the access rules by their clients. No client is allowed twice.
type denials struct {
	allowed, denied map[string]*tarnv1.AccessRule
}

func newDenials() denials {
	return denials{map[string]*tarnv1.AccessRule{}, map[string]*tarnv1.AccessRule{}}
}

func (d denials) deny(client string) {
	d.denied[client] = d.allowed[client]
	delete(d.allowed, client)
}

// checkDenials demands that no mounted replica is exported to a client whose denial is done, so that its rule is gone.
func (o *oracle) checkDenials() {
	for client, rule := range o.denials.denied {
		if _, pending := o.log.AccessRule(rule.GetId()); pending || o.log.Index() < rule.GetRevision() {
			continue
		}
		for _, m := range o.mounts {
			if !o.isExcused(m) && strings.Contains(m.machine.host.clientsOf(m.path), client) {
				o.w.broken(deniedStaysOut, "%s reads %s on %s", client, o.nameOf(m.share), m.machine.name)
			}
		}
	}
}

// clientsOf returns the JSON of the clients to which a host exports a path.
func (h *host) clientsOf(path string) string {
	var table struct {
		Exports []struct {
			Mountpoint string
			Clients    json.RawMessage
		}
	}
	text, _ := os.ReadFile(filepath.Join(h.disk, "exports.json"))
	_ = json.Unmarshal(text, &table) // a host without exports may have no table
	for _, e := range table.Exports {
		if e.Mountpoint == path {
			return string(e.Clients)
		}
	}
	return ""
}
