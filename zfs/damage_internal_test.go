package zfs

import (
	"strings"
	"testing"
	"time"
)

const statusText = `  pool: tank
 state: ONLINE
config:

	NAME        STATE     READ WRITE CKSUM
	tank        ONLINE       0     0     0

errors: Permanent errors have been detected in the following files:

        /tank/tarn/r1/dir/a file
        tank/tarn/r2:/dir/file
        tank/tarn/r2@tarn.x.1:/dir/file
        tank/tarn/r3:<0x0>
        <metadata>:<0x34>
        <0x1b>:<0x2>
`

func TestDamageIsRead(t *testing.T) {
	mounts := []Dataset{
		{Name: "tank/tarn", Mountpoint: "/tank/tarn", Mounted: true},
		{Name: "tank/tarn/r1", Mountpoint: "/tank/tarn/r1", Mounted: true},
	}
	want := []Damage{
		{"tank/tarn/r1", "", "/dir/a file"}, {"tank/tarn/r2", "", "/dir/file"}, {"tank/tarn/r2", "tarn.x.1", "/dir/file"},
		{"tank/tarn/r3", "", "<0x0>"}, {"", "", "<metadata>:<0x34>"}, {"", "", "<0x1b>:<0x2>"},
	}
	places := damagedPlaces(statusText)
	if len(places) != len(want) {
		t.Fatalf("%d places: %q", len(places), places)
	}
	for i, p := range places {
		if got := damageOf(p, mounts); got != want[i] {
			t.Errorf("%q is read as %+v", p, got)
		}
	}
	if got := damagedPlaces("errors: No known data errors\n"); got != nil {
		t.Errorf("a whole pool has %q", got)
	}
}

func TestDamageInNamesWithColons(t *testing.T) {
	datasets := []Dataset{{Name: "p/vm"}, {Name: "p/vm:101"}, {Name: "p/c:"}, {Name: "p/c:/users"}}
	for _, want := range []Damage{
		{"p/vm:101", "", "/file"}, {"p/vm:101", "", "<0x1>"}, {"p/vm", "daily_00:00:01", "/file"}, {"p/vm", "", "/c:/a:b"},
		{"p/c:", "", "/file"}, {"p/c:/users", "", "/file"}, {"p/c:/users", "s", "<0x1>"}, {"p/vm", "s", "/c:/file"},
	} {
		if got := damageOf(want.String(), datasets); got != want {
			t.Errorf("%s is read as %#v", want, got)
		}
	}
}

func FuzzDamage(f *testing.F) {
	f.Add(statusText)
	f.Add("following files:\n/:")
	f.Fuzz(func(t *testing.T, out string) {
		for _, p := range damagedPlaces(out) {
			d := damageOf(p, []Dataset{{Name: "p/d", Mountpoint: "/", Mounted: true}, {Name: "p", Mountpoint: "/p", Mounted: true}})
			if d.Dataset != "" && ValidateDataset(d.Dataset) != nil || strings.Contains(d.Snapshot, "\n") {
				t.Errorf("%q became %+v", p, d)
			}
		}
	})
}

func TestParseIntegrity(t *testing.T) {
	end := time.Date(2026, 12, 6, 0, 24, 2, 0, time.UTC)
	const sound = "\tNAME STATE READ WRITE CKSUM\n\tp   ONLINE   0   0   0\n\t  sda1  ONLINE  3  0  0\n\nerrors: No known data errors\n"
	for status, want := range map[string]Integrity{
		sound: {},
		"  scan: scrub repaired 0B in 1 days 00:00:01 with 0 errors on Sun Dec  6 00:24:02 2026\n" + sound:                                {CleanScrub: end},
		"  scan: thorough scrub repaired 0B in 00:00:01 with 0 errors on Sun Dec  6 00:24:02 2026\n":                                      {CleanScrub: end},
		" scrub: scrub completed after 0h0m with 0 errors on Sun Dec  6 00:24:02 2026\n":                                                  {CleanScrub: end},
		"  scan: resilvered 1M in 00:00:01 with 0 errors on Sun Dec  6 00:24:02 2026\n":                                                   {},
		"  scan: scrub repaired 0B in 00:00:01 with 10 errors on Sun Dec  6 00:24:02 2026\nerrors: 10 data errors, use '-v' for a list\n": {DataErrors: true},
		"\t  sdb  DEGRADED  0  0 1.02K  too many errors\n":                                                                                {ChecksumErrors: true},
	} {
		if got := ParseIntegrity(status); got != want {
			t.Errorf("%q: %+v", status, got)
		}
	}
}
