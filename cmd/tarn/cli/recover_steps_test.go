package cli

import (
	"strings"
	"testing"

	"tarn/agent/rootcmd"
)

func TestStepsAfterTheRecoveryOfABackup(t *testing.T) {
	all := rootcmd.Arrival{
		"p/r":      {Name: "rpool", KeyRoot: "rpool", KeyFormat: "passphrase", Properties: map[string]string{"canmount": "off", "quota": "0"}},
		"p/r/a b":  {Name: "rpool/a b", KeyRoot: "rpool", KeyFormat: "passphrase", Properties: map[string]string{"mountpoint": "/$(reboot)", "exec": "on"}},
		"p/r/disk": {Name: "rpool/disk", Volume: true, Properties: map[string]string{"refreservation": "4096"}},
	}
	var out strings.Builder
	printNextSteps(&out, all, "s2", all.Steps(true))
	var got string
	for line := range strings.Lines(out.String()) {
		if !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, "zfs inherit") {
			got += line
		}
	}
	want := `zfs set 'quota=none' p/r
zfs set 'refreservation=4096' p/r/disk
IFS= read -rsp 'Passphrase of rpool: ' P; for d in p/r 'p/r/a b'; do printf '%s\n' "$P" | zfs load-key -L prompt "$d"; done; unset P
zfs change-key -i 'p/r/a b'
zfs set 'mountpoint=/$(reboot)' 'p/r/a b'
zfs set 'canmount=off' p/r
zfs set 'canmount=on' 'p/r/a b'
`
	if got != want {
		t.Errorf("the steps are\n%s\nwant\n%s", got, want)
	}
}
