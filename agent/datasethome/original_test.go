package datasethome

import (
	"testing"

	"tarn/agent/naming"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

func FuzzParseOriginal(f *testing.F) {
	f.Add(Original{Props: map[string]string{zfs.PropQuota: "5", zfs.PropShareNFS: "rw=@10.0.0.0/8,no_root_squash"}, Mounted: true, Path: "/a b/c&d"}.String())
	f.Add("")
	f.Add("path=..%2f&mounted=yes")
	f.Add("prop.exec=off")
	f.Fuzz(func(t *testing.T, text string) {
		w, err := ParseOriginal(text)
		if err != nil {
			return
		}
		again, err := ParseOriginal(w.String())
		if err != nil || again.String() != w.String() {
			t.Errorf("%q reads as %+v, which reads as %+v, %v", text, w, again, err)
		}
	})
}

func TestDeletedShareGetsNoExportBack(t *testing.T) {
	fs, was := memzfs.New(1, "p"), Original{Props: map[string]string{zfs.PropShareNFS: "rw"}}
	if err := fs.Create(t.Context(), "p/d", map[string]string{naming.MarkWas: was.String()}, false); err != nil {
		t.Fatal(err)
	}
	d, _ := fs.Dataset(t.Context(), "p/d")
	if err := ForgetExports(t.Context(), fs, d); err != nil {
		t.Fatal(err)
	}
	d, _ = fs.Dataset(t.Context(), "p/d")
	if after, err := OriginalOf(d); err != nil || after.Props[zfs.PropShareNFS] != off || after.Props[zfs.PropShareSMB] != off {
		t.Errorf("it gets back %v: %v", after, err)
	}
}
