package zfs

import (
	"slices"
	"testing"
)

func TestMountOptionsComeLast(t *testing.T) {
	got := mountOptionsLast([]string{"devices=off", "quota=none", "readonly=off", "tarn:epoch=2"})
	if want := []string{"quota=none", "tarn:epoch=2", "devices=off", "readonly=off"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
