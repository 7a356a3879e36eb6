package foreign

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"tarn/agent/export"
	"tarn/internal/display"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const mountinfo = `1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 0:40 / /tank rw - zfs tank rw
3 2 0:41 / /tank/srv rw - zfs tank/srv rw
4 3 0:42 / /tank/srv/vm rw - zfs tank/srv/vm rw
5 3 0:43 / /tank/srv/cache rw - zfs tank/srv/cache rw
6 1 0:41 / /export/srv rw - zfs tank/srv rw
7 6 0:42 / /export/srv/vm rw - zfs tank/srv/vm rw
8 1 0:42 /iso /mnt/iso rw - zfs tank/srv/vm rw
9 3 0:44 / /tank/srv/.zfs/snapshot/a ro - zfs tank/srv@a ro
10 1 0:45 / /home/ann/fake rw - fuse.zfs tank/srv rw,user_id=1000
11 1 0:41 / /run/tarn-endpoints/a/addresses/r/tmpfs/srv rw - zfs tank/srv rw
`

func tree() []Dataset {
	return []Dataset{
		{Name: "tank/srv", Mountpoint: "/tank/srv"}, {Name: "tank/srv/cache", Mountpoint: "/tank/srv/cache", LeftOut: true},
		{Name: "tank/srv/locked", Mountpoint: "/tank/srv/locked"}, {Name: "tank/srv/vm", Mountpoint: "/tank/srv/vm"},
	}
}

func exportTexts(w *tarnv1.Ways) string {
	var all []string
	for _, e := range w.GetExports() {
		reach := strings.TrimPrefix(e.GetReach().String(), "EXPORT_REACH_")
		all = append(all, strings.ReplaceAll(fmt.Sprint(reach+" ", e.GetDatasets(), e.GetCrossed(), e.GetOthers(), e.GetGrant().GetUnsupported()), "tank/", ""))
	}
	return strings.Join(all, "; ")
}

func TestExportsAreFollowedByFileSystem(t *testing.T) {
	for _, c := range []struct{ path, options, want string }{
		{"/tank/srv/vm", "rw", "MOUNTPOINT [srv/vm] [] []"},
		{"/tank/srv/locked", "rw", "MOUNTPOINT [srv/locked] [] []"},
		{"/export/srv", "rw", "BIND [srv] [] []"},
		{"/export/later", "rw", "BIND [srv/vm] [] []"},
		{"/tank/srv/ann", "rw", "DIRECTORY [srv] [] []the export of only the directory /srv/ann"},
		{"/mnt/iso", "ro", "DIRECTORY [srv/vm] [] []the export of only the directory /mnt/iso"},
		{"/tank/srv", "crossmnt", "MOUNTPOINT [srv] [srv/locked srv/vm] [/srv/cache]"},
		{"/export", "fsid=0,crossmnt", "CROSSMNT [] [srv/vm srv] []"},
		{"/mnt", "crossmnt", "CROSSMNT [] [srv/vm] []the export of only the directory /mnt/iso"},
		{"/tank", "crossmnt,nocrossmnt", ""},
		{"/export", "fsid=0", ""},
		{"/tank/srv/cache", "rw", ""},
		{"/tank/srv2", "rw", ""},
		{"/home/ann/fake", "rw", ""},
	} {
		s := Server{Mounts: mounts.Parse(mountinfo), Exports: []export.ForeignEntry{{Path: c.path, Client: "*", Options: strings.Split(c.options, ",")}}}
		w := s.To(tree(), []*tarnv1.BindMount{{Dataset: "tank/srv/vm", Path: "/export/later", Source: "/tank/srv/vm"}})
		if got := exportTexts(w); got != c.want || (w.GetNfs4Root() != nil) != strings.Contains(c.options, "fsid=0") {
			t.Errorf("%s(%s): got %q, want %q; the NFSv4 root is %v", c.path, c.options, got, c.want, w.GetNfs4Root())
		}
	}
}

func TestReadOnlyMountLimitsItsExport(t *testing.T) {
	for readOnly, want := range map[string]string{"/export/srv": "[] [tank/srv/vm] false; [tank/srv] [] true", "/export/srv/vm": "[tank/srv] [] false; [] [tank/srv/vm] true"} {
		s := Server{
			Mounts:  mounts.Parse(strings.Replace(mountinfo, " "+readOnly+" rw", " "+readOnly+" ro", 1)),
			Exports: []export.ForeignEntry{{Path: "/export/srv", Client: "*", Options: []string{"rw", "crossmnt"}}},
		}
		var got []string
		for _, e := range s.To(tree(), nil).GetExports() {
			got = append(got, fmt.Sprint(e.GetDatasets(), e.GetCrossed(), e.GetGrant().GetReadOnly()))
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("with a read-only %s: %q", readOnly, got)
		}
	}
}

func TestBindMountsAreListedWithTheirLinesOfFstab(t *testing.T) {
	s := Server{Mounts: mounts.Parse(mountinfo), Fstab: mounts.ParseFstab(`/tank/srv /export/srv none bind
/tank/srv/vm/iso /mnt/iso none bind,ro
/tank/srv/vm/ /mnt/a\040b none rbind,nofail
/tank/srv/vm /mnt/never none bind,noauto
#/tank/srv/vm /mnt/old none bind
/tank/srv/cache /mnt/cache none bind,nofail
/srv/data /tank/srv/inner none bind
tmpfs /tank/srv/vm/tmp tmpfs nofail
/dev/sda2 none swap sw
tmpfs /export/srv/cache2 tmpfs defaults`)}
	var got []string
	found := s.To(tree(), nil)
	for _, b := range found.GetBinds() {
		got = append(got, fmt.Sprint(b.GetSource(), " ", b.GetPath(), " ", b.GetOptions()))
	}
	for _, m := range found.GetEarlyMounts() {
		got = append(got, fmt.Sprint(m.GetLine(), " ", m.GetDataset(), " ", m.GetPath(), " ", m.GetStopsBoot(), m.GetForeign()))
	}
	want := []string{
		"/tank/srv /export/srv bind", "/tank/srv/vm/iso /mnt/iso bind", "/tank/srv/vm /mnt/a b rbind,nofail",
		"2 tank/srv/vm /tank/srv/vm/iso true false", "7 tank/srv /tank/srv/inner true true", "8 tank/srv/vm /tank/srv/vm/tmp false true",
		"10 tank/srv /export/srv/cache2 true true",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPropertiesAreListedOnceForTheirHeirs(t *testing.T) {
	datasets := tree()
	for i, source := range []zfs.Source{zfs.SourceLocal, zfs.SourceInherited, zfs.SourceInherited} {
		datasets[i].Properties = zfs.Properties{nfsProperty: {Value: "on", Source: source}}
	}
	datasets[3].Properties = zfs.Properties{nfsProperty: {Value: "off", Source: zfs.SourceLocal}, smbProperty: {Value: "on", Source: zfs.SourceLocal}}
	s := Server{Mounts: mounts.Parse(mountinfo), Exports: []export.ForeignEntry{
		{Path: "/tank/srv", Client: "*", Options: []string{"rw", "crossmnt"}, File: "/etc/exports.d/zfs.exports"},
		{Path: "/tank/srv/locked", Client: "*"}, // of zfs-fuse
	}}
	if got, want := exportTexts(s.To(datasets, nil)), "MOUNTPOINT [srv srv/locked] [srv/vm] [/srv/cache]; MOUNTPOINT [srv/vm] [] []"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestShareNFSBecomesGrants(t *testing.T) {
	resolve := func(_ context.Context, _, host string) ([]netip.Addr, error) {
		if host != "pc" {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.MustParseAddr("::ffff:192.0.2.7"), netip.MustParseAddr("2001:db8::7")}, nil
	}
	for value, want := range map[string]string{
		"on":                                "* (read-write, root becomes nobody) [0.0.0.0/0 ::/0]",
		"no_root_squash":                    "",
		"rw=@10.1.2.3/255.255.0.0,anon=7":   "10.1.2.3/255.255.0.0 (read-write, root becomes 7:65534) [10.1.0.0/16]",
		"ro=pc:[2001:db8::]/32,all_squash":  "pc (read-only, all users become nobody) [192.0.2.7 2001:db8::7]; 2001:db8::/32 (read-only, all users become nobody) [2001:db8::/32]",
		"insecure,no_root_squash,rw=[::1]":  "::1 (read-write, root stays root, from any port) [::1]",
		"ro=10.0.0.1,sec=krb5p,rw=10.0.0.2": "10.0.0.1 (read-only, root becomes nobody) [10.0.0.1]; 10.0.0.2 (read-write, root becomes nobody, with Kerberos (sec=krb5p)) [10.0.0.2]",
		"ro=*.example.org":                  "*.example.org (read-only, root becomes nobody, with the wildcard *.example.org) []",
		"ro=gone":                           "gone (read-only, root becomes nobody, with the client gone, whose address is not known) []",
	} {
		w := Server{}.To([]Dataset{{Name: "tank/a", Mountpoint: "/a", Properties: zfs.Properties{nfsProperty: {Value: value}}}}, nil)
		AddPrefixes(t.Context(), w.GetExports(), resolve)
		var got []string
		for _, e := range w.GetExports() {
			got = append(got, fmt.Sprint(display.Grant(e.GetGrant()), " ", e.GetPrefixes()))
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("sharenfs=%s: got %q, want %q", value, got, want)
		}
	}
}

func TestReportStaysWithinTheLimitsOfTheControlPlane(t *testing.T) {
	all, ids := &tarnv1.Ways{}, map[string]string{}
	for i := range 2 * maxReplicas {
		name := fmt.Sprint("tank/", i)
		ids[name] = fmt.Sprint(i)
		all.Binds = append(all.Binds, &tarnv1.BindMount{Dataset: name, Path: "/a\n\xff", Source: strings.Repeat("ä", 300)})
	}
	all.Binds[len(all.GetBinds())-1].Error = "lost"
	list := byReplica(all, ids)
	b := list[0].GetWays().GetBinds()[0]
	if len(list) != maxReplicas || b.GetError() != "lost" || b.GetPath() != "/a??" || b.GetSource() != strings.Repeat("ä", 127) {
		t.Errorf("%d replicas, the first with %v", len(list), b)
	}
}

func TestRelativePathLeadsNowhere(t *testing.T) {
	s := Server{Mounts: mounts.Parse(mountinfo), Exports: []export.ForeignEntry{{Path: "192.0.2.9(ro)", Client: "*"}}}
	if got := exportTexts(s.To(tree(), nil)); got != "" {
		t.Errorf("got %q", got)
	}
}

func TestOptionsThatEndAreNamed(t *testing.T) {
	const inTable = "rw,async,wdelay,hide,nocrossmnt,secure,root_squash,no_all_squash,no_subtree_check,insecure_locks,no_acl," +
		"security_label,no_pnfs,fsid=7,squash_uids=1-5,9,anonuid=65534,anongid=65534,sec=sys,rw,secure"
	if got := strings.Join(endingOptions(strings.Split(inTable, ",")), ","); got != "async,insecure_locks,no_acl,security_label" {
		t.Errorf("got %s", got)
	}
}

func TestIgnoredEntryOfZFSGivesNoAccess(t *testing.T) {
	datasets := tree()
	datasets[0].Properties = zfs.Properties{zfs.PropShareNFS: {Value: "rw", Source: zfs.SourceLocal}}
	for _, ignored := range []bool{true, false} {
		entry := export.ForeignEntry{Path: "/tank/srv", Client: "*", File: "/etc/exports.d/zfs.exports", NotInForce: ignored}
		got := Server{Mounts: mounts.Parse(mountinfo), Exports: []export.ForeignEntry{entry}}.To(datasets, nil).GetExports()
		if len(got) != 1 || got[0].GetNotInForce() != ignored {
			t.Errorf("ignored: %t, got %v", ignored, got)
		}
	}
}
