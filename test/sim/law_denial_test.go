package sim

import (
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tarn/agent/export"
	tarnv1 "tarn/proto/tarn/v1"
)

// denials has the access rules by their clients. No client is allowed twice.
type denials struct {
	allowed, denied map[string]allowance
	// closed is the dataset of a member that was to have no clients, like those below it.
	closed string
}

// allowance is a rule, with the time at which it was made, changed or denied.
type allowance struct {
	*tarnv1.AccessRule
	at time.Time
}

const groupsClient = "198.51.100.200"

func newDenials() denials {
	return denials{map[string]allowance{}, map[string]allowance{}, ""}
}

func (d denials) isClosed(dataset string) bool {
	return d.closed != "" && strings.HasPrefix(dataset+"/", d.closed+"/")
}

func (d denials) deny(client string) {
	d.denied[client] = allowance{d.allowed[client].AccessRule, time.Now()}
	delete(d.allowed, client)
}

// checkDenials demands that no mounted replica is exported to a client whose denial is done, so that its rule is gone.
func (o *oracle) checkDenials() {
	for client, rule := range o.denials.denied {
		voided := o.voidedLog != nil && !rule.at.Before(o.voidedLog.from) && !rule.at.After(o.voidedLog.to)
		stored, pending := o.log.AccessRule(rule.GetId())
		if voided && o.voidedLog.met && pending && !stored.GetDenied() {
			o.w.broken(deniedStaysOut, "after two takeovers %s is allowed again", client)
		}
		if pending || o.log.Index() < rule.GetRevision() || voided && !o.voidedLog.met {
			continue
		}
		for _, m := range slices.Concat(o.mounts, o.givenBack) {
			if strings.Contains(m.machine.host.clientsOf(m.path), client) {
				o.w.broken(deniedStaysOut, "%s reads %s on %s", client, o.nameOf(m.share), m.machine.name)
			}
		}
	}
}

// checkLevels demands that a client who is limited to reading cannot write, once that is done or its host has had time to learn it.
func (o *oracle) checkLevels() {
	for client, rule := range o.denials.allowed {
		stored, _ := o.log.AccessRule(rule.GetId())
		if stored.GetAccessLevel() != tarnv1.AccessLevel_ACCESS_LEVEL_RO {
			continue
		}
		isDone := o.log.ExpandRule(stored).GetState() == tarnv1.AccessRuleState_ACCESS_RULE_STATE_ACTIVE
		for _, m := range o.mounts {
			var clients []export.Client
			_ = json.Unmarshal([]byte(m.machine.host.clientsOf(m.path)), &clients) // without a table it has no clients
			writes := slices.Contains(clients, export.Client{Prefix: netip.MustParsePrefix(client)})
			if writes && (isDone || o.service.hasHeard(m.machine, rule.at)) {
				o.w.broken(deniedStaysOut, "%s may only read, and writes %s on %s", client, o.nameOf(m.share), m.machine.name)
			}
		}
	}
}

// checkClients demands that a share which is served admits each client whose rule its host has had time to learn.
func (o *oracle) checkClients() {
	if time.Now().Unix()%5 != 0 { // reading the tables is slow
		return
	}
	for _, m := range o.mounts {
		l, group := o.ledgerOf(m.share), o.shareWith(o.groupOf(m.share))
		isEnding := isStopped(group) || group.GetStatus() == tarnv1.Status_STATUS_DELETING || o.shareWith(m.share).GetFencing().GetEpoch() != m.epoch
		isAdmitted := o.service.hosts[m.machine].admittedBoot == m.machine.boots
		if l.writer != m || time.Since(l.servedSince) < exportTime(group) || isEnding || !isAdmitted {
			continue
		}
		for client, rule := range o.denials.allowed {
			stored, _ := o.log.AccessRule(rule.GetId())
			applies := stored.GetShareId() == o.groupOf(m.share) && !stored.GetDenied() && !o.denials.isClosed(m.dataset)
			if applies && o.service.hasHeard(m.machine, rule.at) && !m.machine.host.any() && !strings.Contains(m.machine.host.clientsOf(m.path), client) {
				o.w.broken(isServed, "%s serves %s, and does not admit %s", m.machine.name, o.nameOf(m.share), client)
			}
		}
	}
}

// exportTime returns how long a share may be mounted before it is exported. A tree waits for datasets that stay unmounted.
func exportTime(group *tarnv1.Share) time.Duration {
	if group.GetTree() != nil {
		return 45 * time.Second
	}
	return 5 * time.Second
}

// checkClosedMember demands that a member without clients is at no moment exported to those of its group.
func (o *oracle) checkClosedMember() {
	for _, m := range o.mounts {
		if o.denials.isClosed(m.dataset) && strings.Contains(m.machine.host.clientsOf(m.path), groupsClient) {
			o.w.broken(deniedStaysOut, "the group's client reads %s on %s", m.dataset, m.machine.name)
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
	if json.Unmarshal(text, &table) != nil { // a host without exports may have no table, and a broken one denies nobody
		return string(text)
	}
	for _, e := range table.Exports {
		if e.Mountpoint == path {
			return string(e.Clients)
		}
	}
	return ""
}
