package export

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func entryTexts(all []ForeignEntry) (texts []string) {
	for _, e := range all {
		texts = append(texts, fmt.Sprintf("%d %s %s %s", e.Line, e.Path, e.Client, strings.Trim(strings.Join(e.Options, ","), ",")))
	}
	return texts
}

const sampleExports = "# a comment\r\n/srv/a/ 10.0.0.0/8(rw,sync) pc # (ro)\r\n\n" +
	"\"/srv/b c\" -async,rw \\\n\tone(ro) \\\n\t@group\n" +
	"/srv/d\\040e host (rw)\n/srv/open\nrelative *(rw)\n/srv/last *(ro) \\"

func TestExportsAreReadAsExportfsReadsThem(t *testing.T) {
	want := []string{
		"2 /srv/a 10.0.0.0/8 rw,sync", "2 /srv/a pc ", "4 /srv/b c one async,rw,ro", "4 /srv/b c @group async,rw",
		"7 /srv/d e host ", "7 /srv/d e * rw", "8 /srv/open * ", "10 /srv/last * ro",
	}
	if got := entryTexts(parseExports("f", sampleExports)); !slices.Equal(got, want) {
		t.Errorf("got\n%s", strings.Join(got, "\n"))
	}
}

func FuzzExportsFile(f *testing.F) {
	f.Add(sampleExports)
	f.Fuzz(func(t *testing.T, text string) {
		for _, e := range parseExports("f", text) {
			if !filepath.IsAbs(e.Path) || e.Client == "" || e.Line < 1 || e.Line > strings.Count(text, "\n")+1 {
				t.Errorf("%+v", e)
			}
		}
	})
}

func TestForeignEntriesJoinFilesAndTable(t *testing.T) {
	k := newFakeServer(t)
	k.config.File = filepath.Join(k.dir, "exports")
	mustApply(t, k, aMount, exportsOf(shareFSID, rule("1", "10.0.0.1", rw)), false)
	real, link := filepath.Join(k.dir, "real"), filepath.Join(k.dir, "link")
	stamp := ForeignStamp(k.config)
	if err := errors.Join(
		os.Mkdir(real, 0o700), os.Symlink(real, link), os.WriteFile(k.config.File, []byte(link+" a(rw)\n/later b(rw)\n"), 0o600),
		os.WriteFile(filepath.Join(k.config.Dir, "old.exports.bak"), []byte("/old *\n"), 0o600), os.Mkdir(filepath.Join(k.config.Dir, "odd.exports"), 0o700),
		os.WriteFile(k.etab, []byte(k.read(t)+real+"\ta(ro)\n/byhand\tc(rw)\n"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	all, unread := ForeignEntries(k.config)
	if got, want := entryTexts(all), []string{"1 " + real + " a ro", "0 /byhand c rw", "2 /later b rw"}; !slices.Equal(got, want) || len(unread) != 1 {
		t.Errorf("got %q, want %q; not read: %q", got, want, unread)
	}
	if ForeignStamp(k.config) == stamp || !OnlyForeign(k.config, "/byhand") || OnlyForeign(k.config, aMount) || OnlyForeign(k.config, "/later") {
		t.Error("the stamp has not changed, or OnlyForeign is wrong")
	}
}

// After exportfs -ra a line of /etc/exports adds its clients, and replaces tarn's entry for the same client.
func TestForeignExportsOfAShareAreUndone(t *testing.T) {
	k, ctx := newFakeServer(t), t.Context()
	mustApply(t, k, aMount, exportsOf(shareFSID, rule("1", "10.0.0.1", ro)), false)
	const other = "/srv/other\t*(rw)\n"
	own := k.read(t)
	restored := func(etab string) string {
		t.Helper()
		if err := errors.Join(os.WriteFile(k.etab, []byte(etab+other), 0o600), k.restore(ctx)); err != nil {
			t.Fatal(err)
		}
		return k.read(t)
	}
	for _, etab := range []string{own + aMount + "\t*(rw)\n", aMount + "\t10.0.0.1(rw,no_root_squash)\n", strings.Replace(own, ",sec=", ",anonuid=0,sec=", 1), ""} {
		if got := restored(etab); got != own+other {
			t.Errorf("the table\n%sbecame\n%s", etab, got)
		}
	}
	if err := k.sever(ctx, aMount)[aMount]; err != nil { // as the dead-man does, without the table
		t.Fatal(err)
	}
	if got := restored(""); got != other {
		t.Errorf("a fenced share is exported again:\n%s", got)
	}
}

func TestPlainLinesHaveNothingOfTarns(t *testing.T) {
	k := newFakeServer(t)
	want := exportsOf(shareFSID, rule("1", "10.0.0.1", ro))
	want.Anonuid, want.Anongid = new(uint32(1000)), new(uint32(4294967294))
	mustApply(t, k, aMount, want, false)
	lines, err := PlainLines(k.config.Table, false)
	if err != nil || lines[aMount] != aMount+" 10.0.0.1(sync,no_subtree_check,mountpoint,ro,root_squash,anonuid=1000,anongid=-2)" {
		t.Errorf("%q, %v", lines, err)
	}
}

func TestOnlyTheTableSaysWhatIsInForce(t *testing.T) {
	for name, c := range map[string]struct{ file, table, want string }{
		"a second entry for anybody": {"/a *(ro) pc (rw)\n", "/a\tpc(ro)\n/a\t*(ro)\n", "1-1 pc ro; 1-1 * ro; 1-1 * rw ignored"},
		"after a misspelt option":    {"/b *(r)\n/a *(rw)\n", "", "1-1 * r ignored; 2-2 * rw ignored"},
		"another spelling":           {"/a pve1(rw) PC(ro)\n", "/a\tpc(ro)\n/a\tpve1.example(rw)\n", "1-1 pc ro; 1-1 pve1.example rw"},
		"only a path":                {"/a\n", "/a\t(ro)\n", "1-1 * ro"},
		"a client taken for a path":  {"/a one(ro) \\\n# two(ro) \\\n three(ro)\n\n", "/a\tone(ro)\nthree(ro)\t*(ro)\n", "1-3 one ro"},
	} {
		table, err := parseEtab([]byte(c.table))
		var got []string
		for _, e := range withTable(parseExports("f", c.file), table) {
			text := fmt.Sprintf("%d-%d %s %s", e.Line, e.LastLine, e.Client, strings.Join(e.Options, ","))
			if e.NotInForce {
				text += " ignored"
			}
			got = append(got, text)
		}
		if strings.Join(got, "; ") != c.want || err != nil {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}
