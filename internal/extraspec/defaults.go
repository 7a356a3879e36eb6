package extraspec

import (
	"maps"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// DefaultKeep is the retention policy of the shares and share types that tarn's own commands make.
const DefaultKeep = "15m:all,2h:5m,48h:1h,30d:1d"

// WithHistory returns the specs of a new share type with DefaultKeep and reverts, as far as specs say nothing else and
// its shares can have them. Types of Manila's API get neither.
func WithHistory(specs map[string]string) map[string]string {
	all := map[string]string{KeepKey: DefaultKeep, RevertKey: "true"}
	switch parsed, _ := parse(specs); { // the API reports a violation
	case parsed.ReplicationType == tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE:
		clear(all)
	case parsed.Backup, strings.EqualFold(specs[SnapshotsKey], "false"):
		delete(all, RevertKey)
	}
	maps.Copy(all, specs)
	return all
}
