package properties

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"tarn/zfs"
)

func local(value string) zfs.Property { return zfs.Property{Value: value, Source: zfs.SourceLocal} }

func inherited(value string) zfs.Property {
	return zfs.Property{Value: value, Source: zfs.SourceInherited}
}

func TestOnlyListedValuesAreTrusted(t *testing.T) {
	harmless := Values{"acltype": "posix", "compression": "zstd-19", "com.example:owner": "sales -o x=y"}
	sent := Values{
		"setuid": "on", "devices": "on", "mountpoint": "/etc", "sharenfs": "on", "canmount": "on", "keylocation": "file:///etc/shadow",
		"tarn:role": "primary", "com.sun:auto-snapshot:daily": "true", "org.openzfs.systemd:requires": "x.service",
		"checksum": "off", "exec": "on\n", "xattr": "-o", "recordsize": "0", "-o": "x",
	}
	maps.Copy(sent, harmless)
	if got, _ := Trusted(sent); !maps.Equal(got, harmless) {
		t.Errorf("trusts %v", got)
	}
	for i := range MaxUser + 4 {
		sent[fmt.Sprint("many:", i)] = "x"
	}
	if got, beyond := Trusted(sent); len(got) != MaxUser+2 || beyond != 5 {
		t.Errorf("trusts %d, %d are beyond", len(got), beyond)
	}
}

// A host that compresses in its own way does not change the share when it is promoted.
func TestOverrideStaysOnItsHost(t *testing.T) {
	share := Values{"compression": "lz4", "exec": "off"}
	base := zfs.Properties{"compression": local("zstd-19"), "exec": local("on")}
	if got := Initial(share, base); !maps.Equal(got, Values{"exec": "off"}) {
		t.Errorf("a new copy gets %v", got)
	}
	own := zfs.Properties{"compression": local("lz4"), "exec": local("off")}
	c := Plan(share, own, base, nil)
	if len(c.Set) > 0 || !slices.Equal(c.Inherit, []string{"compression"}) || len(c.Differing) > 0 {
		t.Errorf("plans %+v", c)
	}
	own["compression"], own[Mark] = inherited("zstd-19"), local(c.Mark)
	if got, _ := Of(own); !maps.Equal(got, share) || !Plan(share, own, base, nil).Empty() {
		t.Errorf("after a promotion the share has %v", got)
	}
}

func TestUnknownIsNotDifferent(t *testing.T) {
	own := zfs.Properties{"acltype": inherited("off"), "xattr": inherited("on")}
	for name, c := range map[string]struct {
		share Values
		want  []string
	}{
		"a source that tells none":           {nil, nil},
		"a source that lacks the property":   {Values{"atime": "on"}, nil},
		"another name of the same value":     {Values{"xattr": "sa"}, nil},
		"a property that this engine lacks":  {Values{"aclmode": "discard"}, nil},
		"with a value that it does not have": {Values{"aclmode": "passthrough"}, []string{"aclmode"}},
		"another value":                      {Values{"acltype": "posix", "xattr": "off"}, []string{"acltype", "xattr"}},
	} {
		if got := Plan(c.share, own, nil, nil).Differing; !slices.Equal(got, c.want) {
			t.Errorf("%s: %v differ", name, got)
		}
	}
}

func FuzzMark(f *testing.F) {
	f.Add("acltype=posix&compression=lz4&user=0a1b2c3d.ffffffff")
	f.Add("setuid=on&%zz")
	f.Fuzz(func(t *testing.T, mark string) {
		for name, value := range Plan(nil, zfs.Properties{Mark: local(mark), "setuid": local("off"), "exec": local("off")}, nil, nil).Set {
			if !zfs.Travels(name, value) {
				t.Errorf("the mark %q sets %s=%s", mark, name, value)
			}
		}
	})
}

func TestCopyPassesOnWhatItLacks(t *testing.T) {
	own := zfs.Properties{
		Mark:            {Value: "acltype=posix&compression=lz4", Source: zfs.SourceLocal},
		zfs.PropACLType: {Value: "off", Source: zfs.SourceLocal},
	}
	if values, _ := Of(own); values[zfs.PropACLType] != "posix" {
		t.Errorf("the share is said to have %v", values)
	}
	if rest := MarkWithoutLacked(own); rest != "compression=lz4" {
		t.Errorf("the mark becomes %q", rest)
	}
}
