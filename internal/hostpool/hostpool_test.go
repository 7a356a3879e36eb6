package hostpool

import "testing"

func TestParse(t *testing.T) {
	for name, want := range map[string]Ref{
		"":           {},
		"s1":         {Host: "s1"},
		"s1#usb":     {Host: "s1", Pool: "usb"},
		"s1@zfs":     {Host: "s1", Backend: "zfs"},
		"s1@zfs#usb": {Host: "s1", Backend: "zfs", Pool: "usb"},
	} {
		if got := Parse(name); got != want {
			t.Errorf("%q is %+v, want %+v", name, got, want)
		}
	}
}
