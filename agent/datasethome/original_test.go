package datasethome

import (
	"testing"

	"tarn/zfs"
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
