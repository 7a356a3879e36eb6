package endpoint

import (
	"net/netip"
	"testing"

	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
)

// The helper takes endpoints from an agent that it does not trust.
func TestOnlyWhatIsConfiguredIsAttached(t *testing.T) {
	c := Config{Dir: "/run/x", Interfaces: []config.Interface{{Name: "eth0", Tags: []string{"front"}, Prefixes: []netip.Prefix{netip.MustParsePrefix("10.0.5.0/24")}}}}
	for name, spoil := range map[string]func(*tarnv1.Exports){
		"":                func(*tarnv1.Exports) {},
		"a path as id":    func(w *tarnv1.Exports) { w.Service.Id = "../../etc" },
		"another tag":     func(w *tarnv1.Exports) { w.Service.Tag = "back" },
		"another prefix":  func(w *tarnv1.Exports) { w.Service.Address = "10.0.6.1/16" },
		"no address":      func(w *tarnv1.Exports) { w.Service.Address = "" },
		"no path":         func(w *tarnv1.Exports) { w.Service.Path = "" },
		"a VLAN":          func(w *tarnv1.Exports) { w.Service.Vlan = 7 },
		"a share network": func(w *tarnv1.Exports) { w.ShareServer = w.Service },
	} {
		want := &tarnv1.Exports{Service: &tarnv1.Endpoint{Id: "0190b7a2-0000-7000-8000-000000000001", Address: "10.0.5.1/16", Path: "/web", Tag: "front"}}
		spoil(want)
		if _, err := c.attachment(addresses, want.GetService(), want); (err == nil) != (name == "") {
			t.Errorf("%q: %v", name, err)
		}
	}
}
