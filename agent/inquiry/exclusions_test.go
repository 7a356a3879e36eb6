package inquiry

import (
	"fmt"
	"slices"
	"testing"

	"tarn/zfs"
)

func TestMissedExclusions(t *testing.T) {
	names := []string{"p/t", "p/t/hosts", "p/t/no", "p/t/no/child", "p/t/webcache", "p/t/yes"}
	var datasets []zfs.Dataset
	properties := map[string]zfs.Properties{}
	for i, value := range []string{"-", "s1,s2", "false", "false", "", "true"} {
		datasets, properties[names[i]] = append(datasets, zfs.Dataset{Name: names[i]}), zfs.Properties{syncoidSync: {Value: value}}
	}
	var skips []string
	for _, skip := range syncoidSkips(names, properties) {
		skips = append(skips, fmt.Sprint(skip.GetDataset(), skip.GetExceptOn()))
	}
	if !slices.Equal(skips, []string{"p/t/hosts[s1 s2]", "p/t/no[]"}) {
		t.Error(skips)
	}
	if got := unmatched([]string{".*cache", "*cache", "*/child", "child"}, "p/t", datasets); !slices.Equal(got, []string{".*cache", "child"}) {
		t.Error(got)
	}
}
