package properties

import (
	"testing"

	"tarn/zfs"
)

func TestParseQuotas(t *testing.T) {
	for text, want := range map[string]string{
		"":                            NoQuotas,
		"refreservation=2,quota=7":    "quota=7,refreservation=2",
		"0 4096":                      "refquota=4096",
		"quota=-1,refquota=1G,exec=1": NoQuotas,
		"refquota=5,interim=6":        "refquota=5",
		"quota=99999999999999999999":  NoQuotas,
	} {
		if got := ParseQuotas(text).String(); got != want {
			t.Errorf("%q gives %q, want %q", text, got, want)
		}
	}
}

func TestShareQuotas(t *testing.T) {
	for name, c := range map[string]struct {
		refquota               int64
		mark                   zfs.Property
		share, waiting, single string
	}{
		"active":    {5, zfs.Property{}, "refquota=5", NoQuotas, NoQuotas},
		"copy":      {0, zfs.Property{Value: "refquota=5,reservation=2", Source: zfs.SourceLocal}, "refquota=5,reservation=2", "refquota=5,reservation=2", "reservation=2"},
		"inherited": {0, zfs.Property{Value: "refquota=5", Source: zfs.SourceInherited}, NoQuotas, NoQuotas, NoQuotas},
		"raised":    {9, zfs.Property{Value: "refquota=5,interim=6", Source: zfs.SourceLocal}, "refquota=9", NoQuotas, NoQuotas},
		"interim":   {6, zfs.Property{Value: "refquota=5,interim=6", Source: zfs.SourceLocal}, "refquota=5", "refquota=5", NoQuotas},
	} {
		d := zfs.Dataset{RefQuota: c.refquota, User: map[string]zfs.Property{QuotaMark: c.mark}}
		share, waiting, single := ShareQuotas(d, true).String(), Waiting(d).String(), ShareQuotas(d, false).String()
		if share != c.share || waiting != c.waiting || single != c.single {
			t.Errorf("%s: the share has %s, of which %s waits; outside of a tree %s", name, share, waiting, single)
		}
	}
}
